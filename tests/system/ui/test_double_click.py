"""A double click acts once, even if the page has been redrawn before the second click."""

import time
from collections.abc import Callable

import pytest
from browser import FIND
from cluster import Node
from page import Page

CENTER = (
    FIND
    + """
const box = elements[0]?.getBoundingClientRect();
return box && { x: box.x + box.width / 2, y: box.y + box.height / 2 };
"""
)

COUNT_WRITES = """
const forward = window.fetch, writes = (test.writes = []);
window.fetch = (path, options) => {
  if (options?.method !== "GET") writes.push(path);
  return forward(path, options);
};
"""

GAP_S = 0.25


@pytest.fixture(params=[1, 2], ids=["separate clicks", "counted by the system"])
def second_count(request: pytest.FixtureRequest) -> int:
    return request.param


def double_click(page: Page, selector: str, label: str, second_count: int, between: Callable[[], object]) -> list[str]:
    """Returns the writes that the page sends. The events carry their own times, so `between` can take any time."""
    page.see(selector, label)
    position = page.browser.run(CENTER, selector, label)
    page.browser.run(COUNT_WRITES)
    start = time.time()

    def click(count: int, at: float) -> None:
        for kind in ("mousePressed", "mouseReleased"):
            page.browser.devtools(
                "Input.dispatchMouseEvent", type=kind, button="left", clickCount=count, timestamp=at, **position
            )
        page.browser.settle()

    click(1, start)
    between()
    click(second_count, start + GAP_S)
    return page.browser.run("return test.writes")


def test_double_click_on_job_action_acts_once(page: Page, node: Node, second_count: int) -> None:
    job = node.submit(sleep=0)
    node.wait_for("success", job)
    page.open(f"jobs/{job}")

    writes = double_click(page, ".panel button", "Rerun", second_count, lambda: page.see("#notice", "resubmitted"))
    assert len(writes) == 1

    def archive_is_gone() -> None:
        page.expect(lambda: "Archive" in page.browser.texts(".panel button"), False)

    writes = double_click(page, ".panel button", "Archive", second_count, archive_is_gone)
    assert not [path for path in writes if "rerun" in path]
    assert node.field("archived", job) == [True]


def test_double_click_on_schedule_action_acts_once(page: Page, node: Node, second_count: int) -> None:
    node.request("PUT", "schedules/report", {"cron": "0 0 29 2 *", "spec": {"sleep": 0}})
    page.open("schedules/report")

    writes = double_click(page, "main button", "Run now", second_count, lambda: page.see("#notice", "submitted"))
    assert writes == ["./v1/schedules/report/run"]

    writes = double_click(page, "main button", "Pause", second_count, lambda: page.see("main button", "Resume"))
    assert writes == ["./v1/schedules/report/pause"]


def test_double_click_on_dialog_button_spares_the_page_beneath(page: Page, node: Node, second_count: int) -> None:
    node.submit_all([{"kind": "train", "queue": "gpu"}] * 30)
    page.open("jobs")
    page.click("button", "New job")
    page.browser.run("test.clicks = 0; document.querySelector('main').addEventListener('click', () => test.clicks++)")

    double_click(page, "dialog button", "Back", second_count, lambda: page.see_none("dialog"))
    assert page.browser.run("return test.clicks") == 0

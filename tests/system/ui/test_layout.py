"""Accessibility, vocabulary and layout of all views, in both themes and on a phone."""

import re
import time

import pytest
from cluster import HOUR_MS, Node
from page import Page

# Each view, with an element that appears only when the view has loaded.
VIEWS = {
    "": ".failure",
    "jobs": ".tabs .count:not(.zero)",
    "jobs/1": ".graph",
    "queues": ".queues",
    "queues/default": ".names",
    "groups": ".group",
    "schedules": ".run-bar",
    "schedules/report": ".run-list",
    "workers": ".running-jobs",
    "cluster": ".policy",
}

CUT_OFF = """
const containers = [...document.querySelectorAll("html, main, .list, .panel, .job-table")];
const buttons = [...document.querySelectorAll("main button, #views a")];
return [
  ...containers.filter((element) => element.scrollWidth > element.clientWidth),
  ...buttons.filter((button) => button.getBoundingClientRect().right > innerWidth || button.scrollWidth > button.clientWidth + 1),
].map((element) => element.outerHTML.slice(0, 100));
"""

OLD_VOCABULARY = re.compile(
    r"\b(buried|bury|kick|aside|discard|run again|queued|success|(?<!built-in )pool|runner)\b", re.IGNORECASE
)


@pytest.fixture(autouse=True)
def jobs_in_every_status(node: Node) -> None:
    failed = node.submit_failure(r"\033[31merror\033[0m: no such column", name="extract", groups=["nightly"])
    node.submit_after(failed, name="load", groups=["nightly"])
    node.act("hold", node.submit_delayed())
    node.act("cancel", node.submit_delayed())

    node.request("PUT", "schedules/report", {"cron": "0 0 29 2 *", "spec": {"sleep": 0}})
    node.wait_for("success", node.request("POST", "schedules/report/run", {})["id"])
    node.wait_for("running", node.submit(sleep=3600))

    node.request("PUT", "queues/mail", {"paused": True})
    node.submit(sleep=0, queue="mail", tenant="acme", resources={"gpu": 1}, limits=["smtp:5/s"])
    node.request("PUT", "limits/smtp", {"delay_ms": HOUR_MS})

    resources = {"named_resources": {"gpu": [1, 1], "avx512": True}, "gpu_ids": ["0", "1"]}
    node.request("PUT", "workers/lab", {"slots": 1, "ttl_ms": HOUR_MS, **resources})
    node.request("POST", "workers/lab/pause", {"gpus": ["1"]})


@pytest.mark.parametrize(("width", "theme"), [(1400, "light"), (360, "dark")])
def test_audit_every_view_finds_no_violation(page: Page, width: int, theme: str) -> None:
    page.browser.emulate(width, 800, theme)
    page.open("cluster")
    sample = {name: [3] for name in ("submitted", "succeeded", "failed", "waiting", "oldest_ms", "last_job")}
    page.stub("history?range=hour", {"since": None, "step_ms": 10_000, "at": [time.time() * 1000], **sample})
    page.see(".banner")

    for route, loaded in VIEWS.items():
        page.open(route)
        page.see(loaded)
        assert page.browser.run(CUT_OFF) == [], route
        assert OLD_VOCABULARY.findall(page.see("body").replace("pool-1", "")) == [], route
        page.audit()

    page.open("jobs/1")
    page.click(".panel button", "Cancel")
    page.see("dialog .affected")
    page.audit()


def test_open_overview_on_phone_shows_failure_on_first_screen(page: Page) -> None:
    page.browser.emulate(360, 740)
    page.open()
    page.see(".failure")
    bottom = "return document.querySelector(arguments[0]).getBoundingClientRect().bottom"
    assert page.browser.run(bottom, "body > header") < 740 / 10
    assert page.browser.run(bottom, ".failure") < 740 / 2


def test_switch_views_keeps_navigation_and_left_edge(page: Page) -> None:
    edges = """
      const content = [...document.querySelectorAll("main .card")].find((element) => element.checkVisibility());
      return [content, ...document.querySelectorAll("#views a")].map((element) => element.getBoundingClientRect().left);
    """

    positions = set()
    for route, loaded in VIEWS.items():
        page.open(route)
        page.see(loaded)
        positions.add(tuple(page.browser.run(edges)))

    assert len(positions) == 1


def test_switch_theme_overrides_system_and_persists(page: Page) -> None:
    background = "return getComputedStyle(document.body).backgroundColor"
    page.open()
    light = page.browser.run(background)
    page.click("button[aria-label='Switch theme']")
    page.reload()
    page.expect(lambda: page.browser.run(background) != light)


def test_open_panel_at_1280_px_shows_every_filter(page: Page) -> None:
    page.browser.emulate(1280, 800)
    page.open("jobs/1?group=nightly")
    page.see(".panel h2", "Job 1")
    page.see(".filters .archived")
    right = "return document.querySelector(arguments[0]).getBoundingClientRect().right"
    assert page.browser.run(right, ".filters .archived") <= page.browser.run(right, ".filters")


def test_enlarge_text_keeps_top_bar_on_screen(page: Page) -> None:
    page.browser.emulate(1280, 800)
    page.open()
    page.stub("/v1/auth", {"mode": "off", "you": {"user": "ann", "roles": ["admin"]}})
    page.browser.run("return import('./ui/shell/session.js').then(({ refreshSession }) => refreshSession())")
    page.browser.run("document.documentElement.style.fontSize = '24px'")
    page.see("#user button", "Log out")
    assert page.browser.run("return document.querySelector('#user button').getBoundingClientRect().right") <= 1280

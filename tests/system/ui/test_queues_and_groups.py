"""The Queues and Groups views."""

from cluster import Node
from page import Page


def test_show_queue_has_status_bar_whose_counts_match_list(page: Page, node: Node) -> None:
    node.wait_for("success", node.submit(sleep=0))
    canceled = node.submit_failure("boom")
    failed = [node.submit_failure("boom"), node.submit_failure("boom", on_failure="error")]
    node.act("cancel", canceled)
    node.submit_delayed()
    page.open("queues")
    page.see(".queues .status-bar[aria-label='1 succeeded, 2 failed, 1 waiting']")
    page.see(".queues li", "Built-in workers", "10-min average")
    page.click(".legend a", "2 failed")
    page.see_jobs(*reversed(failed))


def test_pause_resume_and_cancel_waiting_change_queue(page: Page, node: Node) -> None:
    jobs = node.submit_all([{"sleep": 0, "queue": "attic"}] * 2)
    other = node.submit_delayed()
    page.open("queues?name=attic")
    page.see_all(".queues h2", ["attic"])
    page.click(".queues button", "Pause")
    page.see(".queues .badge", "paused")
    page.click(".queues button", "Resume")
    page.see_none(".queues .badge")
    page.click(".queues button", "Cancel waiting")
    page.confirm("Cancel 2 jobs")
    page.expect(lambda: node.field("status", *jobs, other), ["canceled", "canceled", "delayed"])


def test_show_group_has_progress_including_archived_jobs(page: Page, node: Node) -> None:
    done = node.submit_all([{"sleep": 0, "groups": ["render"]}] * 5)
    node.wait_for("success", *done)
    node.act("archive", done[0])
    failed = node.submit_failure("boom", groups=["render"])
    waiting = [node.submit_delayed(groups=["render"]) for _ in range(4)]
    outsider = node.submit_delayed()
    page.open("groups")
    page.see(".group", "6 of 10 jobs done", "60%")
    page.click(".group h2 a", "render")
    page.see(".jobs .group .status-bar[aria-label='5 succeeded, 1 failed, 4 waiting']")
    page.see_all(".tabs .count", ["10", "4", "0", "5", "1", "0", "0"])

    page.click("button", "Cancel group")
    page.confirm("Cancel 5 jobs")
    page.see(".group", "100%")
    assert node.field("status", failed, *waiting, outsider) == ["canceled"] * 5 + ["delayed"]

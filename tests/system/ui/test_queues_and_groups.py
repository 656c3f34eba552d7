"""The Queues and Groups views."""

from cluster import Node
from page import Page, row


def test_show_queue_has_status_bar_whose_counts_match_list(page: Page, node: Node) -> None:
    node.wait_for("success", node.submit(sleep=0))
    canceled = node.submit_failure("boom")
    failed = [node.submit_failure("boom"), node.submit_failure("boom", on_failure="error")]
    node.act("cancel", canceled)
    node.submit_delayed()

    page.open("queues")
    page.see(".queues .status-bar[aria-label='2 failed, 1 scheduled']")
    page.see(".queues .legend", "1 succeeded 2 failed 1 canceled 1 scheduled")
    page.see(".queues li", "Built-in pool", "10-min average")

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
    page.see(".group", "5 of 10 jobs succeeded", "50%")

    page.click(".group h2 a", "render")
    page.see(".jobs .group .status-bar[aria-label='5 succeeded, 1 failed, 4 waiting']")
    page.click(".group .legend a", "4 waiting")
    page.see_jobs(*reversed(waiting))

    page.click("button", "Cancel group")
    page.confirm("Cancel 5 jobs")
    page.see(".group", "5 canceled")
    assert node.field("status", failed, *waiting, outsider) == ["canceled"] * 5 + ["delayed"]


def test_make_queue_fair_shows_turns_instead_of_positions(page: Page, node: Node) -> None:
    node.wait_for("running", *node.submit_all([{"sleep": 3600}] * 2))
    *_, job = node.submit_all([{"sleep": 0, "tenant": "acme"}] * 3)
    page.open("queues")

    page.click(".fair input")
    page.expect(lambda: node.get("queues")["queues"][0].get("fair"))

    page.reload()
    page.see(".fair input:checked")

    page.open(f"jobs/{job}")
    page.see(row(job), "waiting for the turn of tenant acme")
    page.see(".panel .callout", "tenant acme")


def test_list_groups_uses_counters_and_shows_time_remaining(page: Page) -> None:
    counts = {"waiting": 70_000, "running": 8, "succeeded": 29_992, "failed": 0, "on_hold": 0, "canceled": 0}
    group = {"name": "sweep", "counts": counts, "eta_ms": 420_000, "last_finished_at": None, "settled": False}
    page.open("cluster")
    page.stub("/v1/groups", {"groups": [group], "next": None})
    page.open("groups")
    page.see(".group", "29,992 of 100,000 jobs succeeded", "about 7 min left")


def test_list_groups_puts_active_first_and_finds_by_prefix(page: Page, node: Node) -> None:
    node.wait_for("success", node.submit(sleep=0, groups=["archive", "render-1"]))
    node.submit_delayed(groups=["render-2"])
    page.open("groups")
    page.see_all(".group h2", ["render-2", "archive", "render-1"])
    page.fill(".page-header input", "ren")
    page.see_all(".group h2", ["render-2", "render-1"])
    page.see(".page-header input:focus")


def test_show_groups_without_permission_explains_and_lists_jobs(page: Page, node: Node) -> None:
    job = node.submit_delayed(groups=["render"])
    page.open("cluster")
    page.stub("/v1/groups", {"error": {"code": "forbidden", "message": "rejected"}}, 403)
    page.open("groups")
    page.see(".empty", "Cannot list groups", "read role")
    page.search("group:render")
    page.see_jobs(job)


def test_reach_max_fails_explains_holds_and_retry_keeps_them(page: Page, node: Node) -> None:
    held = [node.submit_delayed(groups=["sweep"], max_fails=1) for _ in range(2)]
    failed = node.submit(shell="test $RAFTQ_ATTEMPT = 2", groups=["sweep"], max_fails=1)
    node.wait_for("buried", failed, *held)

    page.open(f"jobs/{held[0]}?group=sweep")
    page.see(row(held[1]), "on hold because its group reached the limit of 1 failure")
    page.see(".panel .callout", "reached the limit of 1 failure")

    page.click("button", "Retry failed")
    page.confirm(f"Retry job {failed}")
    node.wait_for("success", failed)
    assert node.field("suspended", *held) == ["on_hold"] * 2

    page.click("button", "Unhold all")
    page.confirm("Unhold 2 jobs")
    page.expect(lambda: node.field("status", *held), ["delayed"] * 2)


def test_pause_all_offers_only_the_resume_that_has_an_effect(page: Page, node: Node) -> None:
    node.submit_delayed(queue="mail")
    node.request("PUT", "queues/mail", {"paused": True, "for_ms": 600_000})
    page.open("queues")
    page.see("[data-key=mail] h2", "paused", "ends in")

    page.click("button", "Pause all")
    page.confirm("Pause all queues")
    page.see("[data-key=mail] h2", "all queues paused")
    page.see_all("[data-key=mail] button", ["Cancel waiting"])

    page.open("queues/mail")
    page.click(".page-header button", "Resume all")
    page.see(".queue-heading", "paused", "ends in")

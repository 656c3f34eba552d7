"""Jobs with dependencies: cancel, undo, retry, root causes and the graph."""

from cluster import HOUR_MS, Node
from page import Page

EDGES = "return [...document.querySelectorAll('.edges path')].map(({ dataset }) => [+dataset.from, +dataset.to]).sort()"


def wait_codes(node: Node, *jobs: int) -> list[list[str]]:
    return [[reason["code"] for reason in reasons] for reasons in node.field("wait_reasons", *jobs)]


def test_cancel_job_with_dependents_lists_them_and_undo_restores_all(page: Page, node: Node) -> None:
    first = node.submit(sleep=0, queue="idle")
    second = node.submit_after(first, name="transform")
    delayed = node.submit_after(second, name="load", delay_ms=HOUR_MS)
    held = node.submit_after(second, name="report")
    node.act("hold", held)
    cleanup = node.submit(sleep=0, name="cleanup", depends=[[first, ["success", "canceled"]]])
    jobs = (first, second, delayed, held)
    before = node.field("status", *jobs), wait_codes(node, *jobs)

    page.open(f"jobs/{first}")
    page.click(".panel button", "Cancel")
    page.see("dialog", f"Cancel job {first} and 2 dependent jobs?")
    page.see_all(".affected[aria-label*='also be canceled'] .truncate", ["transform", "load"])
    page.see_all(".affected[aria-label*='stop waiting'] .truncate", ["cleanup"])
    page.confirm("Cancel 3 jobs")
    page.see("#notice", "3 jobs canceled")
    node.wait_for("canceled", first, second, delayed)
    assert node.field("status", held) == ["buried"]
    node.wait_for("success", cleanup)

    page.click("#notice button", "Undo")
    page.see("#notice", "Restored 3 jobs.")
    assert (node.field("status", *jobs), wait_codes(node, *jobs)) == before


def test_cancel_isolated_job_skips_dialog_and_undo_keeps_delay(page: Page, node: Node) -> None:
    job = node.submit_delayed()
    page.open(f"jobs/{job}")
    page.click(".panel button", "Cancel")
    page.click("#notice button", "Undo")
    page.see("#notice", f"Restored job {job}.")
    assert node.field("status", job) == ["delayed"]


def test_cancel_dependent_added_during_dialog_asks_again(page: Page, node: Node) -> None:
    first = node.submit_delayed()
    second = node.submit_after(first)
    page.open(f"jobs/{first}")

    page.click(".panel button", "Cancel")
    page.see("dialog", "1 dependent job")

    node.submit_after(second)
    page.confirm("Cancel 2 jobs")

    page.see("dialog", "2 dependent jobs")
    assert node.field("status", first) == ["delayed"]


def test_cancel_selection_containing_dependents_reports_no_error(page: Page, node: Node) -> None:
    first = node.submit_delayed()
    node.submit_after(node.submit_after(first))
    page.open("jobs")

    page.click("thead input")
    page.click(".selection-bar button", "Cancel")
    page.confirm("Cancel 3 jobs")

    page.see("#notice", "3 jobs canceled")
    assert page.browser.texts("#error") == []


def test_undo_partly_rejected_reports_what_was_not_restored(page: Page, node: Node) -> None:
    first = node.submit_delayed()
    second = node.submit_after(first, unique="load")
    page.open(f"jobs/{first}")
    page.click(".panel button", "Cancel")
    page.confirm("Cancel 2 jobs")
    node.wait_for("canceled", first, second)

    node.submit_delayed(unique="load")
    page.click("#notice button", "Undo")

    page.see("#notice", "Restored only 1 of 2 jobs", f"job {second}")


def test_retry_canceled_job_includes_dependents_canceled_with_it(page: Page, node: Node) -> None:
    first = node.submit(name="extract", shell="test $RAFTQ_ATTEMPT = 2")
    second = node.submit_after(first, name="transform")
    last = node.submit_after(second)
    unwanted = node.submit_after(first)
    node.wait_for("buried", first)
    node.act("cancel", unwanted)
    node.act("cancel", first)
    node.wait_for("canceled", last)

    page.open(f"jobs/{last}")
    page.see(".callout", "This job depends on transform, which depends on extract, which was canceled.")
    page.see(".callout", "A dependency did not have the required outcome.")

    page.click(".panel button", "Retry extract")
    page.confirm("Retry 3 jobs")
    node.wait_for("success", first, second, last)
    assert node.field("status", unwanted) == ["canceled"]


def test_retry_member_names_the_canceled_callback_of_its_group(page: Page, node: Node) -> None:
    members = [node.submit(shell="test $RAFTQ_ATTEMPT = 2", groups=[group]) for group in ("night", "day")]
    node.submit(name="publish", sleep=0, depends=[["group:night", ["success"]]])
    unrelated = node.submit(name="unrelated", sleep=0, depends=[["group:day", ["success"]]])
    node.wait_for("buried", *members)
    for member in members:
        node.act("cancel", member)
    node.wait_for("canceled", unrelated)

    page.open(f"jobs/{members[0]}")
    page.click(".panel button", "Retry")
    assert "unrelated" not in page.see("dialog", "retry them separately", "publish")

    page.confirm(f"Retry job {members[0]}")
    node.wait_for("success", members[0])


def test_explain_blocked_job_names_root_cause_and_retries_it(page: Page, node: Node) -> None:
    first = node.submit(name="extract", shell="test $RAFTQ_ATTEMPT = 2", groups=["night"])
    last = node.submit_after(node.submit_after(first, name="transform"))
    after_group = node.submit(sleep=0, depends=[["group:night", []]])
    node.wait_for("buried", first)

    page.open(f"jobs/{after_group}")
    page.see(".callout", "This job is waiting for extract, which failed.")

    page.open(f"jobs/{last}")
    page.see(".callout", "This job is indirectly waiting for extract, which failed.", "exit code 1")

    page.click(".panel button", "Retry extract")
    page.see(".panel > header", "succeeded")


def test_explain_callback_behind_many_failures_links_to_all_of_them(page: Page, node: Node) -> None:
    members = node.submit_all([{"shell": "false", "groups": ["night"]}] * 11)
    callback = node.submit(sleep=0, depends=[["group:night", ["success"]]])
    node.wait_for("buried", *members)

    page.open(f"jobs/{callback}")
    assert "Retry" not in page.see('.callout[data-key="root-cause"]', "There may be more root causes.")

    page.click(".callout a", "Show all failed jobs of night")
    page.see_jobs(*reversed(members))


def test_draw_pipeline_has_exactly_declared_edges_also_when_finished(page: Page, node: Node) -> None:
    done = node.submit(sleep=0)
    blocker = node.submit_delayed()
    join = node.submit_after(done, blocker)
    sales, load = node.submit_after(join), node.submit_after(join)
    finance = node.submit_after(load, done)
    edges = sorted([[done, join], [blocker, join], [join, sales], [join, load], [load, finance], [done, finance]])

    page.open("cluster")
    page.block("/graph")
    page.open(f"jobs/{join}")
    page.see(".panel .command")

    page.unblock("/graph")
    page.expect(lambda: page.browser.run(EDGES), edges)
    assert not [path for path in page.browser.run("return test.requests") if "filter=" in path]

    node.act("retry", blocker)
    node.wait_for("success", sales, finance)
    page.open(f"jobs/{load}")
    page.expect(lambda: len(page.browser.texts(".graph-node.succeeded")), 6)
    assert page.browser.run(EDGES) == edges


def test_undo_cancel_of_held_dependent_restores_hold(page: Page, node: Node) -> None:
    first = node.submit_delayed()
    held = node.submit_after(first)
    node.act("hold", held)
    page.open("jobs")

    page.click("thead input")
    page.click(".selection-bar button", "Cancel")
    page.confirm("Cancel 2 jobs")

    page.click("#notice button", "Undo")
    page.see("#notice", "Restored 2 jobs.")
    assert node.field("status", first, held) == ["delayed", "buried"]


def test_cancel_last_group_member_lists_callback_and_undo_restores_it(page: Page, node: Node) -> None:
    member = node.submit_delayed(groups=["night"])
    callback = node.submit(sleep=0, name="publish", depends=[["group:night", ["success"]]])
    last = node.submit_after(callback, name="announce")

    page.open(f"jobs/{member}")
    page.click(".panel button", "Cancel")
    page.see_all(".affected .truncate", ["publish", "announce"])
    page.confirm("Cancel 3 jobs")
    node.wait_for("canceled", member, callback, last)

    page.click("#notice button", "Undo")
    page.see("#notice", "Restored 3 jobs.")
    assert node.field("status", member, callback, last) == ["delayed", "blocked", "blocked"]


def test_undo_cancel_before_group_finishes_counts_waiting_callback(page: Page, node: Node) -> None:
    member, _ = (node.submit_delayed(groups=["night"]) for _ in range(2))
    callback = node.submit(sleep=0, depends=[["group:night", ["success"]]])
    page.open(f"jobs/{member}")

    page.click(".panel button", "Cancel")
    page.confirm("Cancel 2 jobs")

    page.click("#notice button", "Undo")
    page.see("#notice", "Restored 2 jobs.")
    assert node.field("status", member, callback) == ["delayed", "blocked"]


def test_explain_job_behind_paused_queue_names_reason_of_root(page: Page, node: Node) -> None:
    node.request("PUT", "queues/mail", {"paused": True})
    last = node.submit_after(node.submit_after(node.submit(sleep=0, name="extract", queue="mail")))
    page.open(f"jobs/{last}")
    page.see(".callout", "indirectly waiting for extract", "queue mail is paused")

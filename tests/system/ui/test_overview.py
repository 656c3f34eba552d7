"""The Overview: counts, the throughput chart, and failures grouped by cause."""

import time

from browser import ENTER, LEFT
from cluster import HOUR_MS, Node
from page import Page, row

MINUTE_MS = 60_000


def history(step_ms: int, ages: list[int], **series: list[int]) -> dict[str, object]:
    """Returns a history with one point for each age, which counts steps before now."""
    newest = int(time.time() * 1000) // step_ms * step_ms
    timestamps = [newest - age * step_ms for age in ages]
    zeros = {name: [0] * len(timestamps) for name in ("submitted", "succeeded", "failed", "waiting", "oldest_ms", "last_job")}
    return {"since": timestamps[0] - step_ms, "step_ms": step_ms, "at": timestamps, **zeros, **series}


def test_open_empty_cluster_explains_first_job(page: Page) -> None:
    for route in ("", "jobs"):
        page.open(route)
        page.see("main pre", "submit --follow echo hello")
        page.see("main button", "New job")


def test_count_held_job_is_not_failed(page: Page, node: Node) -> None:
    node.submit_failure("boom")
    held = node.submit_delayed()
    node.act("hold", held)
    node.submit_all([{"sleep": 0, "queue": "idle"}] * 3)

    page.open()
    page.see_all(".tile b", ["3", "0", "0", "0", "1", "1", "0"])

    page.click(".tile.on-hold")
    page.see_jobs(held)
    page.see(row(held), "on hold until you unhold it")


def test_show_outage_groups_retrying_jobs_and_retries_only_them(page: Page, node: Node) -> None:
    scheduled = node.submit_delayed()
    page.open()
    page.see(".attention", "All clear")

    spec = {"shell": "test $RAFTQ_ATTEMPT = 2 || { echo 503 Service Unavailable >&2; exit 7; }", "retries": 10}
    jobs = node.submit_all([spec | {"backoff": {"base_ms": HOUR_MS, "cap_ms": HOUR_MS}}] * 3)
    node.wait_for("delayed", *jobs)
    page.see(".failure", "3 503 Service Unavailable retrying")
    page.see(".tile.retrying", "3")
    assert "All clear" not in page.see(".attention")

    page.click(".failure .headline")
    page.see_jobs(*reversed(jobs))
    page.see(row(jobs[0]), "retrying", "retries ", "503 Service Unavailable")

    page.open()
    page.click(".failure button", "Retry now")
    page.see("dialog", "Retry 3 jobs now?")
    page.confirm("Retry now")
    node.wait_for("success", *jobs)
    assert node.field("state", scheduled) == ["scheduled"]


def test_receive_warning_between_refreshes_removes_all_clear(page: Page, node: Node) -> None:
    node.submit_delayed()
    page.open()
    page.see(".attention", "All clear")

    page.block("/v1/failures")
    page.wait_for_requests("/v1/failures")
    node.request("PUT", "queues/default", {"paused": True})
    page.browser.run("return import('/ui/shared/health.js').then(({ health }) => health()).then(() => true)")

    page.see(".health-pill", "1 warning")
    assert "All clear" not in page.browser.texts(".attention")[0]


def test_retry_failure_group_runs_all_of_its_jobs(page: Page, node: Node) -> None:
    jobs = [node.submit_failure(f"port {port} refused", 3) for port in (17, 4711)]
    page.open()

    page.see_all(".failure .amount", ["2"])
    page.see(".failure", "Exit code 3", "refused")

    page.click(".failure button", "Retry")
    page.see("dialog", "Retry 2 jobs?", "refused")
    page.browser.press(ENTER)

    page.expect(lambda: node.field("attempts", *jobs), [2, 2])
    page.see("#notice", "2 jobs queued for retry")


def test_failure_group_with_varying_status_lists_and_retries_each_variant(page: Page, node: Node) -> None:
    jobs = [node.submit_failure(f"status code {status}", name=f"try-{n}") for n, status in enumerate((503, 503, 410))]
    description = ["status code #", "2 jobs: status code 503", "1 job: status code 410"]

    page.open()
    page.see(".failure", *description)
    page.audit()

    page.click(".failure button.danger", "Cancel")
    page.see("dialog", "Cancel 3 jobs?", *description)
    page.confirm("Back")

    page.click(".variants button", "Retry these")
    page.confirm("Retry 2 jobs")
    page.expect(lambda: node.field("attempts", *jobs), [2, 2, 1])
    node.wait_for("buried", *jobs)

    page.click(".variants a", "status code 503")
    page.see_jobs(jobs[1], jobs[0])
    page.search("try-1 status")
    page.see_jobs(jobs[1])
    page.search("try")
    page.see_jobs(jobs[1], jobs[0])
    page.click(".chip", "status code 503")
    page.see_jobs(*reversed(jobs))


def test_retry_button_stays_with_its_variant_when_another_overtakes_it(page: Page, node: Node) -> None:
    for status in (503, 503, 503, 410, 410, 429):
        node.submit_failure(f"status code {status}")
    page.open()
    page.see(".variants", "2 jobs: status code 410", "1 job: status code 429")
    page.browser.run("test.button = document.querySelectorAll('.variants button')[1]")

    for _ in range(3):
        node.submit_failure("status code 429")
    page.see(".variants", "4 jobs: status code 429")

    assert "status code 410" in page.browser.run("return test.button.parentElement.textContent")


def test_cancel_failure_group_needs_explicit_confirmation(page: Page, node: Node) -> None:
    jobs = [node.submit_failure(f"port {port} refused") for port in (17, 4711)]
    page.open()
    page.click(".failure button.danger", "Cancel")
    page.see("dialog", "Cancel 2 jobs?")
    page.browser.press(ENTER)
    page.see_none("dialog")
    assert node.field("status", *jobs) == ["buried"] * 2

    page.click(".failure button", "Cancel")
    page.confirm("Cancel 2 jobs")
    page.see_none(".failure")
    page.click("#notice a", "Show")
    page.see(row(jobs[0]), "canceled", "port 17 refused")


def test_retry_all_failed_skips_held_jobs(page: Page, node: Node) -> None:
    jobs = [node.submit_failure("boom", code) for code in (41, 42)]
    held = node.submit_failure("boom", 43)
    node.act("hold", held)
    page.open()
    page.click("button", "Retry all failed")
    page.confirm("Retry 2 jobs")
    page.expect(lambda: node.field("attempts", *jobs, held), [2, 2, 1])


def test_list_truncated_failures_says_what_is_missing(page: Page, node: Node) -> None:
    node.submit_failure("boom")
    page.open("cluster")
    page.stub("/v1/failures", node.get("failures") | {"omitted_groups": 7, "blocks_capped": True})
    page.open()
    page.see(".attention footer", "omits 7 more causes", "More jobs may be blocked")


def test_list_failures_puts_blocking_failure_first(page: Page, node: Node) -> None:
    root = node.submit_failure("no such column", name="extract")
    middle = [node.submit_after(root) for _ in range(2)]
    node.submit_after(*middle)
    node.submit_failure("disk full", groups=["night"])
    node.submit(sleep=0, depends=[["group:night", []]])
    node.wait_for("buried", *node.submit_all([{"shell": f"exit {code}"} for code in range(10, 15)] * 2))

    page.open()
    page.see(".failure:nth-child(1)", "no such column", "blocks 3 jobs", "extract")
    page.see(".failure:nth-child(2)", "disk full", "blocks 1 job")

    page.click("button", "Show 3 more causes")
    page.see_all(".failure .amount", ["1", "1", "2", "2", "2", "2", "2"])


def test_list_failure_by_signal_names_command(page: Page, node: Node) -> None:
    node.wait_for("buried", node.submit(shell="kill -KILL $$"))
    page.open()
    assert "ended by" not in page.see(".failure", "Killed by signal 9", "kill -KILL $$")
    page.click(".failure .headline")
    page.see_all("td .details", ["killed by signal 9"])


def test_select_time_range_applies_to_failures_and_job_list(page: Page, node: Node) -> None:
    job = node.submit_failure("the oven is cold")
    page.open()
    page.see(".failure", "the oven is cold")
    assert page.browser.texts("select option")[:2] == ["Last hour", "Today"]
    page.choose("Time range", "Yesterday")
    page.see(".attention", "No unresolved failures in this time range")
    page.see_none(".failure")

    page.choose("Time range", "Custom range…")
    page.see("dialog")
    page.browser.run("document.querySelectorAll('dialog input').forEach((input, n) => (input.value = `2020-01-01T06:${n}0`))")
    page.confirm("Show")
    page.see("select option:checked", "06:00 to 06:10")
    page.click("#views a", "Jobs")
    page.click("a", "Search at any time")
    page.see_jobs(job)

    page.open("?ended=today")
    page.click(".failure .headline")
    page.see_jobs(job)
    page.click("#views a", "Overview")
    page.see(".throughput option:checked", "Today")


def test_chart_real_history_counts_jobs_and_links_to_them(page: Page, node: Node) -> None:
    # Jobs that finish before the node's first sample are not counted, so the test submits until some are.
    def submit_until_counted() -> bool:
        node.submit_failure("boom")
        node.wait_for("success", node.submit(sleep=0))
        counted = node.get("stats/history")
        return sum(counted["failed"]) > 0 and sum(counted["succeeded"]) > 0

    page.requests_refreshes = False
    page.expect(submit_until_counted)
    page.requests_refreshes = True

    page.open("?chart=queue")
    page.see(".chart-summary .legend", "default")
    page.see(".bar .series-0")

    page.click(".segmented a", "By outcome")
    page.see(".bar .succeeded")
    page.see(".bar .failed")

    page.click(".chart-summary a.failed")
    page.see(".tabs [aria-current]", "Failed")
    page.see(".job-table tbody tr", "boom")


def test_chart_short_history_fills_width_and_shows_gaps(page: Page, node: Node) -> None:
    node.submit_delayed()
    page.open("cluster")
    ages = [age for age in range(40, 0, -1) if age not in (10, 11)]
    page.stub("range=hour", history(10_000, ages, succeeded=[0] * 20 + [5] * 18))
    page.open("?ended=today")
    page.see(".chart-summary", "90 succeeded", "per 10 s")
    assert len(page.browser.texts(".bar")) == 20
    assert len(page.browser.texts(".bar.gap")) == 2

    page.browser.send_keys(page.browser.find(".chart"), LEFT)
    page.see(".tooltip", "5 succeeded")
    page.browser.press(ENTER)
    page.expect(lambda: page.browser.run("return location.hash.startsWith('#/jobs?from=')"))


def test_chart_long_range_keeps_peak_of_backlog(page: Page, node: Node) -> None:
    node.submit_delayed()
    page.open("cluster")
    day = history(5 * MINUTE_MS, list(range(30, -1, -1)), waiting=[220] * 31)
    page.stub("range=day", day)
    page.stub("range=hour", history(10_000, [122, 121, 120], waiting=[5, 2341, 220]) | {"since": day["since"]})
    page.open("?ended=day&chart=backlog")
    page.see(".chart-summary", "2,341 at the peak")


def test_estimate_backlog_uses_run_times_and_ignores_paused_queue(page: Page, node: Node) -> None:
    node.wait_for("running", *node.submit_all([{"sleep": 3600}] * 2))
    node.submit_all([{"sleep": 3600}] * 30)

    page.open()
    page.see(".tile.waiting", "longest wait")

    page.stub("state=succeeded&order=newest", {"jobs": [{"run_ms": 60_000}] * 5, "next": None})
    page.see(".tile.waiting", "30", "backlog clears in about 15 min")

    node.request("PUT", "queues/default", {"paused": True})
    page.see(".tile.waiting", "longest wait")


def test_list_many_paused_queues_offers_resume_only_for_named_queues(page: Page, node: Node) -> None:
    for number in range(12):
        node.request("PUT", f"queues/paused-{number}", {"paused": True})
    page.open()
    assert "Resume" not in page.see(".problem", "more queues are paused")
    page.click(".problem[data-key*='\"paused-0\"'] button", "Resume")
    page.expect(lambda: sum(queue["paused"] for queue in node.get("queues")["queues"]), 11)


def test_load_slow_response_shows_no_partial_view(page: Page, node: Node) -> None:
    node.submit_failure("boom")

    for route, slow_request in (("", "/v1/failures"), ("workers", "/v1/limits"), ("cluster", "/v1/policy")):
        page.open("schedules")
        page.block(slow_request)
        page.open(route)
        page.wait_for_requests(slow_request)
        assert page.browser.texts("main h2, .tile") == []
        page.unblock(slow_request)
        page.see("main h2")


def test_retry_failure_group_skips_job_held_during_dialog(page: Page, node: Node) -> None:
    failed, held = (node.submit_failure("boom") for _ in range(2))
    page.open()
    page.click(".failure button", "Retry")
    page.see("dialog", "Retry 2 jobs?")

    node.act("hold", held)
    page.confirm("Retry 2 jobs")

    page.see("#notice", f"Job {failed} queued for retry", "Skipped 1 job")
    assert node.field("suspended", held) == ["on_hold"]
    assert node.field("attempts", held) == [1]

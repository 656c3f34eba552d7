"""The page of one queue."""

import random
import time
from collections.abc import Callable

from browser import LEFT
from cluster import HOUR_MS, Node
from page import Page

STEPS = 60
MINUTE_MS = 60_000
FIND_REGRESSIONS = """
return import("/ui/queues/regressions.js").then(({ findRegressions }) => arguments[0].map((series) =>
  findRegressions(series).map(({ kind, first, last, isOngoing }) => [kind, first, last, isOngoing])));
"""


def series(
    name: str | None = None,
    failed: Callable[[int], int] = lambda _: 0,
    run_ms: Callable[[int], int] = lambda _: 100,
    attempts: int = 20,
) -> dict[str, object]:
    """Returns the activity of a job name. The functions map a step to its value."""
    failures = [failed(step) for step in range(STEPS)]
    times = [run_ms(step) for step in range(STEPS)]
    percentiles = {"p50": times, "p95": [2 * ms for ms in times], "p99": [3 * ms for ms in times]}
    overall = {key: max(values) for key, values in percentiles.items()}
    counts = {"succeeded": [attempts - amount for amount in failures], "failed_attempts": failures}
    summary = {key: sum(values) for key, values in counts.items()} | {"run_ms": overall, "wait_ms": overall}
    return {"name": name, **counts, "run_ms": percentiles, "wait_ms": percentiles, "summary": summary}


def test_open_queue_with_real_attempts_shows_states_names_and_actions(page: Page, node: Node) -> None:
    node.wait_for("success", *node.submit_all([{"sleep": 0, "name": "<i>resize</i>"}] * 3))
    failed = node.submit_failure("disk full", name="upload")
    retrying = node.submit(
        shell="echo 503 >&2; exit 7", name="notify", retries=1, backoff={"base_ms": HOUR_MS, "cap_ms": HOUR_MS}
    )
    node.wait_for("delayed", retrying)
    node.submit_delayed()
    node.submit_delayed(queue="other")

    page.open("queues")
    page.click(".queues h2 a", "default")
    page.see_all(".tile b", ["0", "1", "1", "0", "3", "1", "0", "0"])
    page.see("[aria-label=Throughput] .chart-figures", "succeeded 3", "failed 2", "40%")
    page.see(".names tr", "<i>resize</i> 3 0")
    assert page.browser.run("return document.querySelectorAll('.lines .curve[d^=M]').length") == 6
    page.expect(lambda: sorted(page.browser.texts(".failure .headline")), ["503", "disk full"])

    page.click(".names a", "upload")
    page.see("[aria-label=Throughput] .chart-figures", "succeeded 0", "failed 1")
    page.see_all(".failure .headline", ["disk full"])

    page.click("button", "Pause")
    page.see(".queue-heading", "paused")
    page.click("button", "Retry failed")
    page.confirm(f"Retry job {failed}")
    page.see(".tile.waiting", "1")
    page.click(".tile.retrying")
    page.see_jobs(retrying)
    page.open("queues/unused")
    page.see(".activity", "No attempts in this time range")


def test_find_slow_or_failing_function_takes_two_clicks(page: Page, node: Node) -> None:
    node.submit_delayed(queue="a/b")
    start = int(time.time()) // 60 * MINUTE_MS - (STEPS - 1) * MINUTE_MS
    timestamps = [start + step * MINUTE_MS for step in range(STEPS)]
    names = [
        series("steady", attempts=500),
        series("render", run_ms=lambda step: 400 if step >= 30 else 100),
        series("send", failed=lambda step: 12 if step >= 45 else 0),
    ]
    page.open()
    page.stub("/v1/stats/activity", {"step_ms": MINUTE_MS, "at": timestamps, "total": series(), "names": names})
    clock = "return import('/ui/shared/dom.js').then(({ date }) => date(arguments[0]))"
    slow_since, failing_since = (page.browser.run(clock, timestamps[step]) for step in (30, 45))

    page.click(".queue-summary a", "a/b")
    page.see(".regressions li:nth-child(1)", f"send failing since {failing_since}", "60% of attempts failed, otherwise 0%")
    page.see(".regressions li:nth-child(2)", f"render 4× slower since {slow_since}", "400 ms, otherwise 100 ms")
    page.see_all(".names td a", ["send", "render", "steady"])
    page.click(".regressions li:nth-child(2) a")
    page.see("[aria-label='Run time']", "p50 400 ms")
    assert page.browser.run("return document.querySelector('.highlights div').style.left") == "50%"

    page.browser.send_keys(page.browser.find("[aria-label='Run time'] .chart"), LEFT)
    page.see(".tooltip", "400 ms p50", "800 ms p95")
    assert len(page.browser.texts(".bar.selected")) == 3
    page.click(".names th a", "Succeeded")
    page.see_all(".names td a", ["steady", "render", "send"])


def test_find_regressions_reports_incidents_and_ignores_noise(page: Page) -> None:
    noise = random.Random(1)
    cases = [
        (series(failed=lambda step: 20 if 10 <= step < 20 else 0), [["failing", 10, 19, False]]),
        (series(failed=lambda _: 20), [["failing", 0, STEPS - 1, True]]),
        (series(run_ms=lambda step: noise.randint(80, 120) * (5 if step >= 50 else 1)), [["slower", 50, STEPS - 1, True]]),
        (series(run_ms=lambda step: 100 if step >= 20 else 900), []),
        (series(run_ms=lambda step: 9 if step >= 20 else 2), []),
        *((series(failed=lambda _: int(noise.random() < 0.2), attempts=1), []) for _ in range(20)),
        *((series(run_ms=lambda _: int(noise.lognormvariate(7, 1)), attempts=1), []) for _ in range(20)),
    ]

    page.open("cluster")
    assert page.browser.run(FIND_REGRESSIONS, [activity for activity, _ in cases]) == [expected for _, expected in cases]

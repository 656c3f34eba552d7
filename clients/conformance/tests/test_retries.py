"""Idempotency keys, and the handling of each error code."""

from functools import partial

import pytest

from runner.messages import Request, Response, api_error, distinct, is_read, is_submission
from runner.polling import until
from runner.scenario import Scenario, timing_sensitive

RETRYABLE = {
    "no_leader": Response.error(503, "no_leader"),
    "busy": Response.error(429, "busy"),
    "timeout": Response.error(504, "timeout"),
    "outcome_unknown": Response.error(504, "outcome_unknown"),
    "internal": Response.error(500, "internal"),
}
FINAL_CODES_BY_STATUS = {
    400: ["invalid"],
    401: ["unauthorized"],
    403: ["forbidden"],
    404: ["not_found"],
    405: ["method_not_allowed"],
    409: [
        *("conflict", "stale_lease", "not_claimed", "claimed", "not_cancelable", "canceling", "finished", "not_final"),
        *("key_expired", "aborted", "code_from_a_later_version"),
    ],
    410: ["gone"],
    413: ["too_large"],
    415: ["unsupported_media_type"],
    426: ["tls_required"],
    429: ["queue_full"],
    503: ["drained", "unavailable"],
    507: ["no_space"],
}


def assert_tries_are_identical(tries: list[Request]) -> None:
    assert len(tries) > 1
    assert tries[0].key
    assert len(distinct(tries)) == 1


def test_submit_with_lost_response_creates_one_job(scenario: Scenario) -> None:
    dropped = scenario.proxy.drop_response(is_submission)
    submitted = scenario.driver().ok("submit", job=scenario.spec())
    assert dropped.is_set()
    assert [job["id"] for job in scenario.jobs()] == [submitted["job"]]
    assert_tries_are_identical(scenario.proxy.requests(is_submission))


def test_submit_with_lost_requests_creates_one_job(scenario: Scenario) -> None:
    scenario.proxy.drop_requests(is_submission, times=4)
    submitted = scenario.driver().ok("submit", job=scenario.spec())
    assert [job["id"] for job in scenario.jobs()] == [submitted["job"]]
    assert_tries_are_identical(scenario.proxy.requests(is_submission))


def test_cancel_with_lost_response_reuses_key(scenario: Scenario) -> None:
    job = scenario.enqueue()
    scenario.proxy.drop_response(lambda request: not is_read(request))
    scenario.driver().ok("cancel", job=job)
    assert scenario.job(job)["status"] == "canceled"
    assert_tries_are_identical(scenario.proxy.requests(lambda request: not is_read(request)))


@pytest.mark.parametrize("cause", RETRYABLE)
def test_call_with_retryable_error_retries(scenario: Scenario, cause: str) -> None:
    scenario.proxy.respond(is_submission, RETRYABLE[cause], times=2)
    scenario.proxy.respond(is_read, RETRYABLE[cause], times=2)
    driver = scenario.driver()
    submitted = driver.ok("submit", job=scenario.spec())
    assert_tries_are_identical(scenario.proxy.requests(is_submission))
    assert driver.ok("get", job=submitted["job"]) == {"status": "queued"}


@pytest.mark.parametrize("status", FINAL_CODES_BY_STATUS)
def test_submit_with_final_error_returns_error_without_retry(scenario: Scenario, status: int) -> None:
    driver = scenario.driver()

    def submit_with_one_rejection(code: str) -> dict | None:
        rejection = scenario.proxy.respond(is_submission, Response.error(status, code, {"field": "x"}), times=1)
        response = driver.send("submit", job=scenario.spec()).response()
        rejection.remove()
        return response.get("error")

    for code in FINAL_CODES_BY_STATUS[status]:
        # A retry succeeds. A correct client retries only if a stall made the first try time out, and an incorrect client always.
        error = until(f"the error {code}", partial(submit_with_one_rejection, code))
        assert error["code"] == code
        assert error["details"] == {"field": "x"}
        assert api_error(code)["message"] in error["message"]


@timing_sensitive
def test_submit_with_busy_result_does_not_retry(scenario: Scenario) -> None:
    def reject(request: Request, _forward: object) -> Response:
        body = {"results": [{"ok": False, "error": api_error("busy")}]}
        return Response.of(body) if "jobs" in request.json else Response.of(body | {"error": api_error("busy")}, 429)

    scenario.proxy.intercept(is_submission, reject, times=1)
    assert scenario.driver().error("submit", job=scenario.spec())["code"] == "busy"


@timing_sensitive
def test_submit_without_any_response_reports_unknown_outcome(scenario: Scenario) -> None:
    scenario.proxy.drop_requests(is_submission)
    error = scenario.driver(timeout_ms=scenario.short_ms).error("submit", job=scenario.spec())
    assert error["code"] == "outcome_unknown"
    assert {request.key for request in scenario.proxy.requests()} == {error["details"]["key"]}


@pytest.mark.parametrize("code", ["no_leader", "busy"])
@timing_sensitive
def test_submit_rejected_before_deadline_reports_that_code(scenario: Scenario, code: str) -> None:
    # Later tries must fail to connect, because a try that is in flight at the deadline would make the write uncertain.
    def reject_and_go_down(_request: Request, _forward: object) -> Response:
        scenario.proxy.refuse_connections()
        response = RETRYABLE[code]
        return Response(response.status, response.body, response.headers | {"connection": "close"})

    scenario.proxy.intercept(is_submission, reject_and_go_down)
    assert scenario.driver(timeout_ms=scenario.short_ms).error("submit", job=scenario.spec())["code"] == code


@timing_sensitive
def test_read_without_any_response_reports_timeout(scenario: Scenario) -> None:
    scenario.proxy.hold(is_read)
    assert scenario.driver(timeout_ms=scenario.short_ms).error("get", job=1)["code"] == "timeout"


@timing_sensitive
def test_submit_with_all_nodes_down_reports_unreachable(scenario: Scenario) -> None:
    driver = scenario.driver([scenario.closed_address()], timeout_ms=scenario.short_ms)
    assert driver.error("submit", job=scenario.spec())["code"] == "unreachable"


@pytest.mark.parametrize(
    ("status", "code", "expected"),
    [(429, "queue_full", "queue_full"), (403, "forbidden", "outcome_unknown"), (507, "no_space", "outcome_unknown")],
)
def test_uncertain_submit_with_final_error_trusts_only_stored_errors(
    scenario: Scenario, status: int, code: str, expected: str
) -> None:
    scenario.proxy.drop_requests(is_submission, times=1)
    scenario.proxy.respond(is_submission, Response.error(status, code))
    assert scenario.driver().error("submit", job=scenario.spec())["code"] == expected


def test_submit_after_stored_error_uses_new_key(scenario: Scenario) -> None:
    driver = scenario.driver()

    scenario.cluster.request("PUT", "/v1/drain", {"drained": True})
    try:
        assert driver.error("submit", job=scenario.spec())["code"] == "drained"
    finally:
        scenario.cluster.request("PUT", "/v1/drain", {"drained": False})

    submitted = driver.ok("submit", job=scenario.spec())
    assert [job["id"] for job in scenario.jobs()] == [submitted["job"]]


def test_submit_with_any_text_as_key_creates_one_job_per_key(scenario: Scenario) -> None:
    endings = ["/90210", "/17", "/017", " ", "\r\nhost: b", "\u00e9", "k" * 300]
    driver = scenario.driver()

    first, second = (
        [driver.ok("submit", job=scenario.spec(), key=scenario.queue + end)["job"] for end in endings] for _ in range(2)
    )

    assert len(set(first)) == len(endings)
    assert first == second


def test_submit_twice_with_caller_key_creates_one_job(scenario: Scenario) -> None:
    key = f"order-{scenario.queue}"
    ids = {scenario.driver().ok("submit", job=scenario.spec(args={"a": 1, "b": 2}), key=key)["job"] for _ in range(2)}
    assert {job["id"] for job in scenario.jobs()} == ids
    assert len(ids) == 1
    assert {request.key for request in scenario.proxy.requests(is_submission)} == {key}


def test_concurrent_writes_use_different_key_names(scenario: Scenario) -> None:
    jobs = scenario.enqueue_all([scenario.spec(), scenario.spec()])
    gate = scenario.proxy.hold(lambda request: request.key)
    driver = scenario.driver()
    calls = [driver.send("cancel", job=job) for job in jobs]

    def keys() -> set[str]:
        return {request.key for request in scenario.proxy.requests() if request.key}

    until("both writes", lambda: len(keys()) == 2)
    assert len({key.split("/")[0] for key in keys()}) == 2
    gate.open()
    assert [call.ok() for call in calls] == [{}, {}]

"""Automatic batching of submissions, claims, renewals and completions.

The scenarios hold requests at the proxy, so that further calls accumulate in the client whatever the machine's speed.
"""

from collections.abc import Iterable

import pytest

from runner.driver import Call, Driver
from runner.messages import Json, Request, Response, distinct, is_merged, is_submission
from runner.polling import until
from runner.proxy import Forward
from runner.scenario import Scenario, timing_sensitive

#: A client can have eight requests in flight, so only the calls after the eighth are certain to accumulate.
CALLS = 48
SEPARATE = "separate"


def submit_concurrently(scenario: Scenario, driver: Driver, requests: Iterable[Json]) -> list[Call]:
    """Starts all calls before any submission gets a response."""
    gate = scenario.proxy.hold(is_submission)
    calls = [driver.send(**request) for request in requests]
    gate.wait_for_request()
    driver.ok("ping")
    gate.open()
    return calls


def numbered_submissions(scenario: Scenario, numbers: Iterable[int]) -> list[Json]:
    return [{"op": "submit", "job": scenario.spec(args=number)} for number in numbers]


def assert_each_caller_has_own_job(scenario: Scenario, calls: list[Call]) -> None:
    expected = {call.ok()["job"]: number for number, call in enumerate(calls)}
    assert len(expected) == len(calls)
    assert {job["id"]: job["ops"][0]["args"] for job in scenario.jobs()} == expected


@timing_sensitive
def test_concurrent_submits_share_requests(scenario: Scenario) -> None:
    calls = submit_concurrently(scenario, scenario.driver(), numbered_submissions(scenario, range(CALLS)))
    assert_each_caller_has_own_job(scenario, calls)
    assert len(distinct(scenario.proxy.requests(is_submission))) <= CALLS / 2


@timing_sensitive
def test_concurrent_submits_of_a_running_job_share_requests_that_name_it(scenario: Scenario) -> None:
    sender = scenario.enqueue(queue=f"{scenario.queue}-sender")
    scenario.claim(sender)
    driver = scenario.driver(environment={"RAFTQ_JOB_ID": str(sender)})
    assert_each_caller_has_own_job(scenario, submit_concurrently(scenario, driver, numbered_submissions(scenario, range(CALLS))))

    requests = scenario.proxy.requests(is_submission)
    assert len(distinct(requests)) <= CALLS / 2
    assert {request.headers.get("raftq-parent-job") for request in requests} == {str(sender)}


def test_merged_submits_with_invalid_job_fail_only_that_caller(scenario: Scenario) -> None:
    requests = numbered_submissions(scenario, range(CALLS))
    requests.insert(CALLS // 2, {"op": "submit", "job": scenario.spec(depends=[[10**12, ["success"]]])})
    calls = submit_concurrently(scenario, scenario.driver(), requests)
    assert calls.pop(CALLS // 2).error()["code"] == "invalid"
    assert_each_caller_has_own_job(scenario, calls)


def test_merged_submits_with_same_unique_key_create_one_job(scenario: Scenario) -> None:
    requests = [{"op": "submit", "job": scenario.spec(unique=scenario.queue)}] * CALLS
    results = [call.ok() for call in submit_concurrently(scenario, scenario.driver(), requests)]
    assert {result["job"] for result in results} == {job["id"] for job in scenario.jobs()}
    assert [result["existed"] for result in results].count(False) == 1


def test_batch_with_lost_response_is_retried_unchanged(scenario: Scenario) -> None:
    driver = scenario.driver()
    dropped = scenario.proxy.drop_response(is_merged)
    retries = scenario.proxy.hold(lambda _request: dropped.is_set())
    calls = submit_concurrently(scenario, driver, numbered_submissions(scenario, range(CALLS)))
    until("a merged request", dropped.is_set)
    # These calls arrive while the batch is being retried, and must not join that batch.
    calls += [driver.send(**request) for request in numbered_submissions(scenario, range(CALLS, CALLS + 8))]
    driver.ok("ping")
    retries.open()

    assert_each_caller_has_own_job(scenario, calls)
    batches = distinct(scenario.proxy.requests(is_submission))
    assert len({batch.key for batch in batches}) == len(batches)
    assert sorted(job["args"] for batch in batches for job in batch.jobs) == list(range(CALLS + 8))


@pytest.mark.parametrize("feature", ["key", "atomic", "once", "batch", "relative", "group", "token"])
def test_submit_with_request_scoped_feature_is_never_merged(scenario: Scenario, feature: str) -> None:
    scenario.cluster.request("POST", f"/v1/groups/{scenario.queue}/batches", {})
    job = scenario.spec(args=SEPARATE)
    token = scenario.cluster.create_token(scenario.queue, "submit") if feature == "token" else None
    batch = {"op": "submit_batch", "jobs": [job], "atomic": False, "once": False}
    separate = {
        "key": {"op": "submit", "job": job, "key": scenario.queue},
        "atomic": batch | {"atomic": True},
        "once": batch | {"jobs": [job | {"unique": scenario.queue}], "once": True},
        "batch": batch,
        "relative": {"op": "submit", "job": job | {"depends": [[-1, ["success"]]]}},
        "group": {"op": "submit", "job": job | {"depends": [[f"group:{scenario.queue}", []]]}},
        "token": {"op": "submit", "job": job, "token": token},
    }[feature]
    requests = numbered_submissions(scenario, range(24))
    requests.insert(16, separate)
    calls = submit_concurrently(scenario, scenario.driver(), requests)

    if feature == "relative":
        assert calls.pop(16).error()["code"] in ("invalid", "unsupported")
    for call in calls:
        call.ok()
    for request in scenario.proxy.requests(is_submission):
        is_separate = any(job["args"] == SEPARATE for job in request.jobs)
        assert not (is_separate and is_merged(request))
        assert ("authorization" in request.headers) == (is_separate and feature == "token")


def test_large_concurrent_submits_stay_within_request_limit(scenario: Scenario) -> None:
    # Storing these jobs would only slow down the scenario.
    def accept(request: Request, _forward: Forward) -> Response:
        return Response.of({"results": [{"ok": True, "id": 1, "existed": False}] * len(request.jobs)})

    driver = scenario.driver()
    gate = scenario.proxy.hold(is_submission)
    scenario.proxy.intercept(is_submission, accept)
    calls = [driver.send("submit", job=scenario.spec(args="x" * 900_000)) for _ in range(20)]
    driver.ok("ping")
    gate.open()
    assert [call.ok()["job"] for call in calls] == [1] * 20
    assert max(len(request.body) for request in scenario.proxy.requests()) <= 8 << 20


@pytest.mark.parametrize("response", [Response.error(413, "too_large"), Response.foreign(413)], ids=["node", "proxy"])
@timing_sensitive
def test_merged_request_rejected_as_too_large_is_split(scenario: Scenario, response: Response) -> None:
    rejection = scenario.proxy.respond(is_merged, response)
    calls = submit_concurrently(scenario, scenario.driver(), numbered_submissions(scenario, range(24)))
    assert_each_caller_has_own_job(scenario, calls)
    assert rejection.hits


def test_worker_with_many_slots_batches_claims_and_completions(scenario: Scenario) -> None:
    jobs = scenario.enqueue_all([scenario.spec("hold", scenario.held_args())] * CALLS)
    gate = scenario.proxy.hold(lambda request: request.lease_calls("finish"))
    worker = scenario.worker(slots=CALLS)
    worker.wait_for_events("started", CALLS)
    assert len(distinct(scenario.proxy.requests(lambda request: request.claim or request.lease_calls("start")))) <= CALLS / 2

    scenario.release()
    worker.wait_for_events("ended", CALLS)
    gate.open()
    assert {scenario.finished_job(job)["status"] for job in jobs} == {"success"}
    assert len(distinct(scenario.proxy.requests(lambda request: request.lease_calls("finish")))) <= CALLS / 2


@timing_sensitive
def test_worker_with_many_jobs_batches_renewals(scenario: Scenario) -> None:
    scenario.enqueue_all([scenario.spec("hold", scenario.held_args(), lease_ms=scenario.short_ms)] * 16)
    worker = scenario.worker(slots=16)

    def renewals() -> list[Request]:
        return scenario.proxy.requests(lambda request: request.lease_calls("touch"))

    until("renewals", lambda: sum(len(request.lease_calls()) for request in renewals()) >= 16 or worker.events("interrupted"))
    assert any(len(request.lease_calls("touch")) > 1 for request in renewals())

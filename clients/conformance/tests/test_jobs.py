"""Submitting jobs, reading results, and the encoding that all languages share."""

import json
import subprocess
import sys
from typing import Any

import pytest
from local_cluster import clean_environment

from runner.clients import PYTHON_SCRIPT, Client, find_clients
from runner.messages import Request, Response
from runner.polling import PATIENCE_S, until
from runner.proxy import Forward
from runner.scenario import Scenario, timing_sensitive

WAIT_MS = int(PATIENCE_S * 1000)
PAYLOADS = [
    {"integers": [2**53 + 1, 2**63 - 1, -(2**63), 2**64 - 1, 0], "fraction": 0.1, "digits": "9007199254740993"},
    {"text": 'nul \0 quote " backslash \\ line \n \u2028 \u00e9 \U0001f600', "nested": [[], {}, [None, True]], "__proto__": 1},
    2**53 + 1,
    "",
    False,
    None,
]
META = {"traceparent": "00-0123456789abcdef0123456789abcdef-0123456789abcdef-01", "tracestate": "a=1", "customer": 17}
APPLICATION_FIELDS = ("args", "result", "meta", "details")


def canonical(value: object) -> str:
    """Unlike `==`, this distinguishes 0 from `false`, and an integer from a float."""
    return json.dumps(value, sort_keys=True)


def add_unknown_fields(value: Any) -> Any:
    if isinstance(value, list):
        return [add_unknown_fields(item) for item in value]
    if not isinstance(value, dict):
        return value
    fields = {name: item if name in APPLICATION_FIELDS else add_unknown_fields(item) for name, item in value.items()}
    return {"from_a_later_version": {"id": ["x"]}, **fields}


def test_submit_stores_fields_without_envelope(scenario: Scenario) -> None:
    spec = scenario.spec("mail", PAYLOADS[0], retries=3, delay_ms=3_600_000, unique=scenario.queue, meta=META)
    driver = scenario.driver()

    first, second = driver.ok("submit", job=spec), driver.ok("submit", job=spec)
    job = scenario.job(first["job"])

    assert first["existed"] is False
    assert second == {"job": first["job"], "existed": True}
    assert job["kind"] == "mail"
    assert job["status"] == "delayed"
    assert job["retries"] == 3
    assert job["meta"] == META
    assert canonical(job["ops"][0]["args"]) == canonical(PAYLOADS[0])


def test_submit_with_key_of_failed_job_retries_it(scenario: Scenario) -> None:
    spec = scenario.spec(unique=scenario.queue)
    job_id = scenario.enqueue(unique=scenario.queue)
    failure = {"do": "finish", "outcome": "failure", "fail_reason": "error", "retryable": False}
    scenario.cluster.request("POST", "/v1/leases", {"items": [{"job": job_id, "lease": scenario.claim(job_id), **failure}]})

    assert scenario.driver().ok("submit", job=spec) == {"job": job_id, "existed": True}
    assert scenario.job(job_id)["status"] == "queued"


def test_submit_with_worker_options_delivers_them_in_grant(scenario: Scenario) -> None:
    job_id = scenario.driver().ok("submit", job=scenario.spec(rerun_on_loss=False, timeout_s=1.5, grace_s=30))["job"]
    (grant,) = scenario.cluster.request("POST", "/v1/claim", {"worker": {"id": scenario.queue}, "queues": [scenario.queue]})[
        "jobs"
    ]
    assert scenario.job(job_id)["rerun_on_loss"] is False
    assert grant["op"]["timeout_ms"] == 1500
    assert grant["job"]["grace_ms"] == 30_000


def test_job_from_one_language_runs_in_another(scenario: Scenario, peer: Client) -> None:
    for submitting, working in dict.fromkeys([(scenario.client, peer), (peer, scenario.client)]):
        scenario.reset(time_scale=1)
        submitter = scenario.driver(client=submitting)
        worker = scenario.worker(slots=2, driver=scenario.driver(client=working))
        jobs = [submitter.ok("submit", job=scenario.spec(args=payload, meta=META))["job"] for payload in PAYLOADS]
        results = [submitter.ok("wait", job=job, timeout_ms=WAIT_MS)["result"] for job in jobs]
        assert canonical(results) == canonical(PAYLOADS)
        assert canonical([scenario.job(job)["ops"][0]["result"] for job in jobs]) == canonical(PAYLOADS)
        assert worker.wait_for_event("started", job=jobs[0])["meta"] == META

        failing = submitter.ok("submit", job=scenario.spec("fail", {"message": "no such user", "permanent": True}))["job"]
        error = submitter.error("wait", job=failing, timeout_ms=WAIT_MS)
        assert error["code"] == "job_failed"
        assert error["details"]["status"] == "buried"
        assert error["details"]["reason"] == scenario.job(failing)["fail_reason"]
        assert "no such user" in error["details"]["error"]


def test_submit_python_function_returns_its_result(scenario: Scenario) -> None:
    environment = clean_environment() | {
        "PYTHONPATH": str(find_clients()["python"].directory / "src"),
        "RAFTQ_SERVER": scenario.cluster.servers,
        "CONFORMANCE_QUEUE": scenario.queue,
    }
    command = [sys.executable, "-m", "raftq", "worker", "functions", "--slots", "1"]

    with subprocess.Popen(command, cwd=PYTHON_SCRIPT.parent, env=environment) as worker:
        try:
            driver = scenario.driver()
            call = {"function": "greet", "args": ["world"], "kwargs": {"greeting": "hello"}}
            job = driver.ok("submit", job=scenario.spec("python", call))["job"]
            assert driver.ok("wait", job=job, timeout_ms=WAIT_MS) == {"result": "hello, world"}
        finally:
            worker.terminate()


def test_responses_with_unknown_fields_are_accepted(scenario: Scenario) -> None:
    def extend(_request: Request, forward: Forward) -> Response | None:
        if response := forward():
            response.body = json.dumps(add_unknown_fields(response.json())).encode()
        return response

    scenario.proxy.intercept(bool, extend)
    driver = scenario.worker()
    job = driver.ok("submit", job=scenario.spec(args={"n": 1}))["job"]
    assert driver.ok("wait", job=job, timeout_ms=WAIT_MS) == {"result": {"n": 1}}
    assert driver.error("get", job=10**12)["code"] == "not_found"


def test_batch_with_invalid_job_returns_each_result(scenario: Scenario) -> None:
    jobs = [scenario.spec(), scenario.spec(depends=[[-1, ["success"]]]), scenario.spec(depends=[[10**12, ["success"]]])]
    first, second, third = scenario.driver().ok("submit_batch", jobs=jobs, atomic=False, once=False)["results"]
    assert [(job["id"], job["status"]) for job in scenario.jobs()] == [(first["job"], "queued"), (second["job"], "blocked")]
    assert third["error"]["code"] == "invalid"


def test_atomic_batch_with_invalid_job_reports_that_job(scenario: Scenario) -> None:
    jobs = [scenario.spec(), scenario.spec(depends=[[10**12, ["success"]]])]
    assert scenario.driver().error("submit_batch", jobs=jobs, atomic=True, once=False)["code"] == "invalid"
    assert scenario.jobs() == []


@timing_sensitive
def test_wait_for_unfinished_job_times_out(scenario: Scenario) -> None:
    assert scenario.driver().error("wait", job=scenario.enqueue(), timeout_ms=scenario.short_ms // 4)["code"] == "wait_timeout"


def succeed_and_remove(scenario: Scenario, job: int, result: object) -> None:
    success = {"do": "finish", "outcome": "success", "result": result, "remove": True}
    scenario.cluster.request("POST", "/v1/leases", {"items": [{"job": job, "lease": scenario.claim(job), **success}]})
    assert scenario.jobs() == []


def test_wait_for_job_that_its_success_removes_returns_result(scenario: Scenario) -> None:
    job = scenario.enqueue()
    waiting = scenario.driver().send("wait", job=job, timeout_ms=WAIT_MS)
    until("the wait to begin", lambda: scenario.proxy.requests(lambda request: request.awaited_jobs))

    succeed_and_remove(scenario, job, 7)

    assert waiting.ok() == {"result": 7}


@pytest.mark.only("go", "rust", "typescript")  # Python gets a handle from an ID by reading the job.
def test_wait_for_job_that_its_success_has_removed_returns_result(scenario: Scenario) -> None:
    job = scenario.enqueue()
    driver = scenario.driver()
    driver.ok("submit", job=scenario.spec(queue=f"{scenario.queue}-other"))  # The driver has started.

    succeed_and_remove(scenario, job, 7)

    assert driver.ok("wait", job=job, timeout_ms=WAIT_MS) == {"result": 7}


def test_wait_for_canceled_job_fails(scenario: Scenario) -> None:
    job = scenario.enqueue()
    driver = scenario.driver()
    waiting = driver.send("wait", job=job, timeout_ms=WAIT_MS)
    driver.ok("cancel", job=job)
    assert waiting.error()["code"] == "job_failed"
    assert waiting.error()["details"]["status"] == "canceled"


def test_schedule_defined_twice_submits_latest_job(scenario: Scenario) -> None:
    driver = scenario.driver()
    for version in (1, 2):
        driver.ok("schedule", name=scenario.queue, cron="30 2 29 2 *", job=scenario.spec(args={"version": version}))
    scenario.cluster.request("POST", f"/v1/schedules/{scenario.queue}/run", {})
    assert [(op["kind"], op["args"]) for job in scenario.jobs() for op in job["ops"]] == [("echo", {"version": 2})]

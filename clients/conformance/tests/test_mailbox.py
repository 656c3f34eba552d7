"""A job has one mailbox, and each of its signals is received in order or handed over."""

import pytest

from runner.messages import Json
from runner.polling import PATIENCE_S
from runner.scenario import Scenario
from runner.workflows import enqueue, send_signal

WAIT_MS = int(PATIENCE_S * 1000)


def test_unread_signal_with_a_spec_goes_to_a_successor(scenario: Scenario) -> None:
    driver = scenario.driver()
    batch = scenario.spec("workflow", [{"wait": "item"}])
    for value in ("tea", "jam"):
        first = driver.ok("signal_unique", unique=scenario.queue, name="item", value=value, job=batch)["job"]
    scenario.worker(driver=driver)

    assert driver.ok("wait", job=first, timeout_ms=WAIT_MS) == {"result": ["tea"]}
    assert driver.ok("wait", job=scenario.job(first)["successor"], timeout_ms=WAIT_MS) == {"result": ["jam"]}
    assert len(scenario.jobs()) == 2


def continue_job(scenario: Scenario, job_id: int, spec: Json) -> int:
    """Acts as a worker whose handler continues, and returns the new job."""
    claim = {"worker": {"id": scenario.queue}, "ids": [job_id], "start": True, "steps": True, "step_outcomes": True}
    (grant,) = scenario.cluster.request("POST", "/v1/claim", claim)["jobs"]

    finish = {"job": job_id, "lease": grant["lease"], "do": "finish", "outcome": "success", "receipt": {}}
    assert scenario.cluster.request("POST", "/v1/leases", {"items": [finish | {"continue_as": spec}]})["results"][0]["ok"]
    return int(scenario.job(job_id)["continued_as"])


def test_wait_for_a_result_follows_continuations_past_a_deleted_job(scenario: Scenario) -> None:
    first = enqueue(scenario)
    middle = continue_job(scenario, first, scenario.spec("workflow", []))
    continue_job(scenario, middle, scenario.spec(args="last"))
    scenario.cluster.request("DELETE", f"/v1/jobs/{middle}")

    assert scenario.worker().ok("wait", job=first, timeout_ms=WAIT_MS) == {"result": "last"}


@pytest.mark.only("python", "typescript", "go")
def test_handle_of_continued_job_has_the_state_of_the_workflow(scenario: Scenario) -> None:
    first = enqueue(scenario)
    latest = continue_job(scenario, first, scenario.spec())
    driver = scenario.driver()
    assert driver.ok("follow", job=first) == {"state": "waiting"}

    scenario.cancel(latest)

    assert driver.ok("follow", job=first) == {"state": "canceled"}
    assert driver.ok("get", job=first) == {"status": "success"}


@pytest.mark.only("python", "python-process", "typescript")
def test_continuation_takes_over_mailbox_and_stream(scenario: Scenario) -> None:
    job_id = enqueue(scenario, {"wait": "item"}, {"emit": "first"}, {"continue": [{"wait": "item"}, {"emit": "second"}]})
    for value in ("tea", "jam"):
        send_signal(scenario, job_id, "item", value)
    worker = scenario.worker()
    assert worker.ok("stream", job=job_id) == {"values": ["first", "second"]}
    assert worker.ok("wait", job=job_id, timeout_ms=WAIT_MS) == {"result": ["jam", None]}

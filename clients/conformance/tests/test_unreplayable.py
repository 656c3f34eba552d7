"""What a replay cannot reproduce works, or stops the job visibly."""

import pytest

from runner.markers import function_workers
from runner.messages import Json
from runner.polling import let_time_pass
from runner.scenario import Scenario, timing_sensitive
from runner.workflows import DAY_MS, enqueue, held_step, result_of, send_signal, step_statuses, wait_until_suspended_at


def assert_is_refused(scenario: Scenario, job_id: int, name: str) -> None:
    job = scenario.finished_job(job_id)
    assert (job["status"], job["fail_reason"]) == ("buried", "invalid_step"), job
    assert name in job["ops"][0]["history"][-1]["error"]


@function_workers
def test_submission_is_sent_once_or_refused(scenario: Scenario) -> None:
    def mail(name: str) -> Json:
        return scenario.spec(queue=f"{scenario.queue}-{name}")

    approval: Json = {"wait": "approval"}
    before_wait = enqueue(scenario, {"submit": mail("before")}, approval, retries=3)
    without_wait = enqueue(scenario, {"submit": mail("plain")}, {"run": "ship"})
    in_step = enqueue(scenario, {"run": "mail", "submit": mail("step")}, approval)
    after_wait = enqueue(scenario, approval, {"submit": mail("after")})
    deployed = enqueue(scenario, {"if": str(scenario.release_file), "then": [{"submit": mail("replayed")}]}, approval)
    scenario.worker(slots=5)
    for job_id in (in_step, after_wait, deployed):
        wait_until_suspended_at(scenario, job_id, "approval")

    scenario.release()
    for job_id in (in_step, after_wait, deployed):
        send_signal(scenario, job_id, "approval")
    for job_id in (without_wait, in_step, after_wait):
        result_of(scenario, job_id)
    assert_is_refused(scenario, before_wait, "approval")
    assert_is_refused(scenario, deployed, "step")

    counts = {name: len(scenario.jobs(mail(name)["queue"])) for name in ("before", "plain", "step", "after", "replayed")}
    assert counts == {"before": 1, "plain": 1, "step": 1, "after": 1, "replayed": 0}


@function_workers
def test_second_open_wait_for_signal_is_refused_and_undoes_nothing(scenario: Scenario) -> None:
    waits = [[{"wait": name, "signal": "message", "timeout_ms": DAY_MS}] for name in ("first", "second")]
    job_id = enqueue(scenario, {"run": "charge", "undo": {}}, {"parallel": waits}, retries=3)
    worker = scenario.worker()
    assert_is_refused(scenario, job_id, "message")
    assert worker.events("undo") == []


@pytest.mark.only("python", "python-process", "typescript", "go")
@timing_sensitive
def test_return_during_step_lets_its_branch_finish_or_is_refused(scenario: Scenario) -> None:
    gate = scenario.release_file.with_suffix(".return")
    branch = [held_step(scenario, "mail"), {"run": "archive"}]
    job_id = enqueue(scenario, {"spawn": branch, "until": str(gate), "note": "returning"}, retries=3)
    worker = scenario.worker()
    worker.wait_for_event("step", name="mail")

    gate.touch()
    worker.wait_for_event("noted", label="returning")
    # Nothing on the wire shows when the handler has returned.
    let_time_pass(scenario.short_ms / 4)
    scenario.release()
    if scenario.finished_job(job_id)["status"] == "success":
        assert step_statuses(scenario, job_id) == {"mail": "success", "archive": "success"}
    else:
        assert_is_refused(scenario, job_id, "mail")
        assert step_statuses(scenario, job_id) == {"mail": "success"}

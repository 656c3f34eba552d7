"""When a run suspends, and when it continues."""

import pytest

from runner.markers import function_workers
from runner.messages import Json, is_claim
from runner.polling import let_time_pass, until
from runner.scenario import Scenario, timing_sensitive
from runner.workflows import (
    DAY_MS,
    enqueue,
    held_step,
    result_of,
    send_signal,
    step_names,
    step_statuses,
)

#: How long a run keeps its slot for a wait.
LINGER_S = 1
BEYOND_LINGERING_MS = 1500
#: More lenders than can each have a long poll.
CROWD = 130


def ask_and_wait(scenario: Scenario) -> Json:
    """Waits for an answer while other work, outside any step, has yet to send the question."""
    return {"parallel": [[{"wait": "answer"}], [{"pause": str(scenario.release_file)}, {"run": "ask", "result": "sent"}]]}


def runs_short_waits_without_suspension(scenario: Scenario) -> bool:
    scenario.reset(time_scale=1)
    # The runner finishes the child, so that the wait includes no start of a process.
    child_queue = f"{scenario.queue}-children"
    job_id = enqueue(
        scenario,
        {"sleep": "none", "ms": 0},
        {"wait": "early"},
        {"sleep": "brief", "ms": 50},
        {"all": "part", "jobs": [scenario.spec(queue=child_queue)]},
        {"wait": "objection", "timeout_ms": 50, "catch": True},
    )
    send_signal(scenario, job_id, "early", "stored")
    worker = scenario.worker(slots=2)

    claim = {"worker": {"id": child_queue}, "queues": [child_queue], "kinds": ["echo"], "start": True}
    (grant,) = until("the child", lambda: scenario.cluster.request("POST", "/v1/claim", claim)["jobs"])
    finish = {"job": grant["job"]["id"], "lease": grant["lease"], "do": "finish", "outcome": "success", "result": 1}
    scenario.cluster.request("POST", "/v1/leases", {"items": [finish]})
    assert result_of(scenario, job_id) == [None, "stored", None, [1], {"failed": "objection", "timed_out": True, "children": []}]

    suspensions = scenario.proxy.requests(lambda request: request.lease_calls("suspend"))
    if suspensions:
        # A slow machine can only lengthen this time.
        assert suspensions[0].received_at - scenario.proxy.requests(is_claim)[0].received_at >= LINGER_S
    else:
        assert len(worker.events("started", job=job_id)) == 1
    return not suspensions


@function_workers
def test_waits_that_end_within_a_second_do_not_suspend(scenario: Scenario) -> None:
    # A stall can make a wait outlast the second. A client that misses the end of a wait suspends every time.
    assert until("a run without a suspension", lambda: runs_short_waits_without_suspension(scenario))


def test_pending_work_that_finishes_keeps_run_from_suspending(scenario: Scenario) -> None:
    job_id = enqueue(scenario, ask_and_wait(scenario))
    worker = scenario.worker(pending_work_ms=DAY_MS)
    until("the wait to open", lambda: step_statuses(scenario, job_id))

    let_time_pass(BEYOND_LINGERING_MS)
    assert scenario.job(job_id)["status"] == "running"

    scenario.release()
    worker.wait_for_event("step", name="ask")
    send_signal(scenario, job_id, "answer", "yes")

    assert result_of(scenario, job_id) == [[["yes"], [None, "sent"]]]
    assert step_names(worker, job_id) == ["ask"]


def test_pending_work_that_outlasts_its_limit_changes_no_outcome(scenario: Scenario) -> None:
    job_id = enqueue(scenario, ask_and_wait(scenario))
    scenario.worker(pending_work_ms=100)
    until("the wait to open", lambda: step_statuses(scenario, job_id))
    # A client that can only estimate pending work suspends during this time.
    let_time_pass(BEYOND_LINGERING_MS)

    scenario.release()
    send_signal(scenario, job_id, "answer", "yes")
    assert result_of(scenario, job_id) == [[["yes"], [None, "sent"]]]


def test_waiting_runs_with_pending_work_keep_no_job_from_the_slot(scenario: Scenario) -> None:
    workflows = [enqueue(scenario, ask_and_wait(scenario)) for _ in range(3)]
    plain = scenario.enqueue(args="plain")
    worker = scenario.worker(slots=1, pending_work_ms=DAY_MS)
    assert result_of(scenario, plain) == "plain"

    scenario.release()
    for job_id in workflows:
        worker.wait_for_event("step", job=job_id, name="ask")
        send_signal(scenario, job_id, "answer", "yes")
        assert result_of(scenario, job_id) == [[["yes"], [None, "sent"]]]


@pytest.mark.only("typescript", "go", "rust")
def test_last_of_many_lenders_hears_of_its_signal(scenario: Scenario) -> None:
    instructions = [{"parallel": [[{"wait": "answer"}, {"run": "thank"}], [{"pause": str(scenario.release_file)}]]}]
    *_, last = scenario.enqueue_all([scenario.spec("workflow", instructions)] * CROWD)
    worker = scenario.worker(slots=10, pending_work_ms=DAY_MS)
    until("the last wait to open", lambda: step_statuses(scenario, last))

    send_signal(scenario, last, "answer")
    worker.wait_for_event("step", job=last, name="thank")
    worker.ok("stop")
    scenario.release()
    worker.assert_stops_cleanly()
    assert "running" not in {job["status"] for job in scenario.jobs()}


def test_run_that_has_lent_its_slot_starts_no_step_until_one_is_free(scenario: Scenario) -> None:
    job_id = enqueue(scenario, ask_and_wait(scenario))
    borrower_file = scenario.release_file.with_suffix(".borrower")
    borrower = scenario.enqueue("hold", {"path": str(borrower_file)})
    worker = scenario.worker(slots=1, pending_work_ms=DAY_MS)
    worker.wait_for_event("started", job=borrower)

    scenario.release()
    send_signal(scenario, job_id, "answer", "yes")
    let_time_pass(BEYOND_LINGERING_MS)
    assert step_names(worker, job_id) == []

    borrower_file.touch()
    assert result_of(scenario, job_id) == [[["yes"], [None, "sent"]]]


def test_run_that_gets_no_slot_back_continues_on_another_worker(scenario: Scenario) -> None:
    job_id = enqueue(scenario, ask_and_wait(scenario))
    borrower = scenario.enqueue("hold", {"path": str(scenario.release_file.with_suffix(".never"))})
    scenario.worker(slots=1, pending_work_ms=BEYOND_LINGERING_MS).wait_for_event("started", job=borrower)

    scenario.release()
    send_signal(scenario, job_id, "answer", "yes")
    scenario.worker()
    assert result_of(scenario, job_id) == [[["yes"], [None, "sent"]]]


def test_job_for_a_slot_that_its_lender_took_back_waits_and_uses_no_attempt(scenario: Scenario) -> None:
    step_file = scenario.release_file.with_suffix(".step")
    branch = [{"pause": str(scenario.release_file)}, {"run": "ask", "hold": str(step_file)}]
    enqueue(scenario, {"parallel": [[{"wait": "answer"}], branch]})
    worker = scenario.worker(slots=1, pending_work_ms=DAY_MS)
    scenario.finished_job(scenario.enqueue())
    scenario.release()
    worker.wait_for_event("step", name="ask")

    later_job = scenario.enqueue()
    let_time_pass(BEYOND_LINGERING_MS)
    assert worker.events("started", job=later_job) == []
    assert len({call["lease"] for call in scenario.proxy.lease_calls("release")}) <= 1

    step_file.touch()
    assert scenario.finished_job(later_job)["attempts"] == 1


@function_workers
@timing_sensitive
def test_stop_commits_running_step_and_starts_no_other(scenario: Scenario) -> None:
    options = {"retries": 1, "rerun_on_loss": False}
    unfinished = enqueue(scenario, held_step(scenario, "first", result=1), {"run": "second", "result": 2}, **options)
    at_last_step = enqueue(scenario, held_step(scenario, "only", result=1), **options)
    stopping = scenario.worker(slots=2)
    stopping.wait_for_events("step", 2)

    stopping.ok("stop")
    # Nothing on the wire shows when the worker has noticed the stop.
    let_time_pass(scenario.short_ms / 4)
    scenario.release()
    stopping.assert_stops_cleanly()

    job = scenario.job(unfinished)
    assert job["status"] == "queued"
    assert job["retries_left"] == 1
    assert job["lost"] == 0
    assert scenario.job(at_last_step)["status"] == "success"

    successor = scenario.worker()
    assert result_of(scenario, unfinished) == [1, 2]
    successor.wait_for_event("step", job=unfinished)
    assert step_names(stopping, unfinished) == ["first"]
    assert step_names(successor, unfinished) == ["second"]

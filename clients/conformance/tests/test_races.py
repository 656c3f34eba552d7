"""Races, and the steps that lose them."""

from runner.markers import function_workers
from runner.messages import Json
from runner.scenario import Scenario
from runner.workflows import (
    DAY_MS,
    enqueue,
    held_step,
    result_of,
    send_signal,
    step_names,
    step_statuses,
    wait_until_suspended_at,
)


def review_round(number: int) -> Json:
    return {"race": [{"wait": f"{verdict}-{number}", "signal": verdict} for verdict in ("approve", "revise")]}


@function_workers
def test_races_keep_their_winners_in_replay_and_losers_never_run_again(scenario: Scenario) -> None:
    job_id = enqueue(
        scenario,
        {"race": [held_step(scenario, "card"), {"wait": "skip"}]},
        {"race": [held_step(scenario, "quote"), {"sleep": "limit", "ms": 100}]},
        {"race": [{"sleep": "day", "ms": DAY_MS}, {"wait": "never"}, {"run": "invoice", "result": 7}]},
        {"race": [{"sleep": "week", "ms": 7 * DAY_MS}, {"run": "check", "fail": "permanent"}], "catch": True},
        {"race": [{"wait": "pickup"}, {"all": "pack", "jobs": [scenario.spec(args="box")]}]},
        {"wait": "settle"},
    )
    first = scenario.worker(slots=2)
    first.wait_for_event("step", name="card")
    send_signal(scenario, job_id, "skip", "by invoice")
    first.wait_for_event("step_interrupted", name="card")
    wait_until_suspended_at(scenario, job_id, "settle")
    first.send("stop")
    first.assert_stops_cleanly()

    # Every loser that is started again would now end immediately.
    scenario.release()
    for name in ("never", "pickup", "settle"):
        send_signal(scenario, job_id, name)
    second = scenario.worker()
    assert result_of(scenario, job_id) == [
        {"winner": "skip", "value": "by invoice"},
        {"winner": "limit", "value": None},
        {"winner": "invoice", "value": 7},
        {"failed": "check", "timed_out": False, "children": []},
        {"winner": "pack", "value": ["box"]},
        None,
    ]
    assert step_names(first, job_id).count("card") == 1
    assert step_names(second, job_id) == []
    abandoned = {name for name, status in step_statuses(scenario, job_id).items() if status == "abandoned"}
    assert abandoned == {"card", "quote", "day", "never", "week", "pickup"}


def test_race_ends_while_its_step_awaits_a_retry(scenario: Scenario) -> None:
    race = {"race": [{"run": "pay", "fail": "retryable"}, {"wait": "give-up"}]}
    job_id = enqueue(scenario, race, retries=5, backoff={"base_ms": DAY_MS, "cap_ms": DAY_MS})
    worker = scenario.worker()
    scenario.wait_for_job(job_id, "to await its retry", lambda job: job["status"] == "delayed")

    send_signal(scenario, job_id, "give-up")
    assert result_of(scenario, job_id) == [{"winner": "give-up", "value": None}]
    assert step_names(worker, job_id) == ["pay"]


def test_wait_that_lost_review_round_consumes_no_signal(scenario: Scenario) -> None:
    stepwise = enqueue(scenario, review_round(0), review_round(1))
    hurried = enqueue(scenario, review_round(0), review_round(1))
    first = scenario.worker(slots=2)
    for job_id in (stepwise, hurried):
        wait_until_suspended_at(scenario, job_id, "approve-0")
    send_signal(scenario, stepwise, "revise", "shorter")
    wait_until_suspended_at(scenario, stepwise, "approve-1")
    first.send("stop")
    first.assert_stops_cleanly()

    send_signal(scenario, stepwise, "approve", "fine")
    # Without a worker, both waits of the first round end, and the loser has to return its signal.
    send_signal(scenario, hurried, "revise", "shorter")
    send_signal(scenario, hurried, "approve", "fine")
    scenario.worker()
    for job_id in (stepwise, hurried):
        assert result_of(scenario, job_id) == [
            {"winner": "revise-0", "value": "shorter"},
            {"winner": "approve-1", "value": "fine"},
        ]

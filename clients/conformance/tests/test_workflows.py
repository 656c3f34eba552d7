"""Durable workflows, and reading many results."""

import uuid
from collections import Counter

import pytest

from runner.clients import Client
from runner.markers import function_workers
from runner.messages import distinct
from runner.polling import PATIENCE_S, until
from runner.scenario import Scenario
from runner.workflows import DAY_MS, enqueue, result_of, step_names, wait_until_suspended

WAIT_MS = int(PATIENCE_S * 1000)
#: A sleep of more than a second suspends the job.
LONG_SLEEP_MS = 1200


@function_workers
def test_every_type_of_step_on_one_slot_runs_once(scenario: Scenario) -> None:
    job_id = enqueue(
        scenario,
        {"run": "list", "result": {"photos": 2}},
        {"all": "resize", "jobs": [scenario.spec(args=1), scenario.spec(args=None)]},
        {"all": "nothing", "jobs": []},
        {"sleep": "cool-off", "ms": 1},
        {"wait": "approval"},
        {"wait": "objection", "timeout_ms": 1, "catch": True},
        rerun_on_loss=False,
    )

    worker = scenario.worker()
    job = wait_until_suspended(scenario, job_id, "signal")
    assert job["status"] == "blocked"
    assert job["suspended"] is None

    worker.ok("signal", job=job_id, name="approval", value=None)

    timeout = {"failed": "objection", "timed_out": True, "children": []}
    assert result_of(scenario, job_id) == [{"photos": 2}, [1, None], [], None, None, timeout]
    assert worker.wait_for_event("caught", name="objection")["class"] == "timeout"
    assert len(worker.events("step")) == 1
    assert len(scenario.jobs()) == 3


def test_signals_sent_early_and_twice_arrive_once_in_order(scenario: Scenario) -> None:
    job_id = enqueue(scenario, *({"wait": f"vote-{number}", "signal": "vote"} for number in range(2)))
    driver = scenario.driver()
    for value, key in [("yes", "ann"), ("yes", "ann"), ("no", "bob")]:
        driver.ok("signal", job=job_id, name="vote", value=value, key=key)
    scenario.worker(driver=driver)
    assert result_of(scenario, job_id) == ["yes", "no"]


def test_failing_step_uses_retries_and_then_replays_its_error(scenario: Scenario) -> None:
    failing = [{"run": name, "fail": "retryable", "catch": True} for name in ("pay", "pay-otherwise")]
    job_id = enqueue(scenario, *failing, {"sleep": "replay", "ms": LONG_SLEEP_MS}, retries=1)
    worker = scenario.worker()
    errors = [{"failed": step["run"], "timed_out": False, "children": []} for step in failing]
    assert result_of(scenario, job_id) == [*errors, None]
    assert Counter(event["name"] for event in worker.events("step")) == {"pay": 2, "pay-otherwise": 2}


@function_workers
def test_retry_continues_from_failed_step_and_failed_child(scenario: Scenario) -> None:
    flaky = {"run": "ship", "result": "shipped", "fail": "permanent", "unless": str(scenario.release_file)}
    children = [scenario.spec(args="packed"), scenario.spec("workflow", [{"run": "label", "result": 1}, flaky])]
    job_id = enqueue(scenario, {"run": "charge", "result": 5}, {"all": "deliver", "jobs": children}, retries=3)

    worker = scenario.worker()
    assert scenario.finished_job(job_id)["status"] == "buried"

    scenario.release()
    scenario.cluster.request("POST", f"/v1/jobs/{job_id}/retry")

    assert result_of(scenario, job_id) == [5, ["packed", [1, "shipped"]]]
    assert Counter(event["name"] for event in worker.events("step")) == {"charge": 1, "label": 1, "ship": 2}
    assert len(scenario.jobs()) == 3


def test_retry_after_compensation_keeps_failure_unless_it_names_the_step(scenario: Scenario) -> None:
    ship = {"run": "ship", "fail": "permanent", "unless": str(scenario.release_file), "compensate": "refund"}
    job_id = enqueue(scenario, {"run": "charge", "result": 5}, ship | {"result": "shipped"})
    worker = scenario.worker()
    assert scenario.finished_job(job_id)["status"] == "buried"

    scenario.release()
    scenario.cluster.request("POST", f"/v1/jobs/{job_id}/retry")
    assert scenario.finished_job(job_id)["status"] == "buried"
    assert step_names(worker, job_id) == ["charge", "ship", "refund"]

    # The same worker continues, so it has to forget the reopened steps.
    worker.ok("retry", job=job_id, from_step="ship")
    assert result_of(scenario, job_id) == [5, "shipped"]
    assert step_names(worker, job_id) == ["charge", "ship", "refund", "ship"]


def test_signal_by_unique_key_submits_job_only_if_none_is_live(scenario: Scenario) -> None:
    driver = scenario.driver()
    target = {"unique": scenario.queue, "name": "item"}
    assert driver.error("signal_unique", **target, value="lost")["code"] == "not_found"

    cart = scenario.spec("workflow", [{"wait": f"item-{number}", "signal": "item"} for number in range(3)])
    first = driver.ok("signal_unique", **target, value="tea", job=cart)
    assert first["created"]

    scenario.proxy.drop_response(lambda request: request.path == "/v1/signals")
    assert driver.ok("signal_unique", **target, value="milk", job=cart) == {"job": first["job"], "created": False}
    assert driver.ok("signal_unique", **target, value="jam") == {"job": first["job"], "created": False}

    scenario.worker(driver=driver)
    assert result_of(scenario, first["job"]) == ["tea", "milk", "jam"]
    assert len(scenario.jobs()) == 1


def test_failed_child_reports_every_outcome(scenario: Scenario) -> None:
    children = [scenario.spec("fail", {"message": "no", "permanent": True}), scenario.spec()]
    job_id = enqueue(scenario, {"all": "parts", "jobs": children, "catch": True})
    scenario.worker()
    assert result_of(scenario, job_id) == [{"failed": "parts", "timed_out": False, "children": ["error", "success"]}]


@function_workers
def test_swallowed_suspension_runs_no_later_step(scenario: Scenario) -> None:
    job_id = enqueue(scenario, {"sleep": "nap", "ms": DAY_MS, "swallow": True}, {"run": "cleanup", "swallow": True})
    worker = scenario.worker()
    wait_until_suspended(scenario, job_id, "sleep")
    # The only slot is free once the handler has returned.
    result_of(scenario, scenario.enqueue())
    assert scenario.job(job_id)["status"] == "blocked"
    assert worker.events("step") == []


@function_workers
def test_repeated_step_name_fails_without_retry(scenario: Scenario) -> None:
    job_id = enqueue(scenario, {"run": "charge"}, {"run": "charge", "swallow": True}, retries=3)
    worker = scenario.worker()
    job = scenario.finished_job(job_id)
    assert job["status"] == "buried"
    assert job["attempts"] == 1
    assert len(worker.events("step")) == 1
    assert "charge" in job["ops"][0]["history"][-1]["error"]


@function_workers
def test_record_with_lost_response_does_not_repeat_step(scenario: Scenario) -> None:
    lost_record = scenario.proxy.drop_response(lambda request: request.lease_calls("record"))
    lost_suspension = scenario.proxy.drop_response(lambda request: request.lease_calls("suspend"))
    job_id = enqueue(scenario, {"run": "charge", "result": 1}, {"all": "parts", "jobs": [scenario.spec(args=2)]})

    worker = scenario.worker()

    assert result_of(scenario, job_id) == [1, [2]]
    assert len(worker.events("step")) == 1
    assert len(scenario.jobs()) == 2
    assert lost_record.is_set()
    assert lost_suspension.is_set()


def test_parent_in_one_language_runs_children_in_another(scenario: Scenario, peer: Client) -> None:
    for parent, child in dict.fromkeys([(scenario.client, peer), (peer, scenario.client)]):
        scenario.reset(time_scale=1)
        queue = f"{scenario.queue}-children"
        scenario.driver(client=child).ok("work", queue=queue, slots=2, grace_ms=0)
        jobs = [scenario.spec(args={"é": [1.5]}), scenario.spec("workflow", [{"run": "inner", "result": True}])]
        job_id = enqueue(scenario, {"all": "parts", "jobs": [job | {"queue": queue} for job in jobs]})

        scenario.worker(driver=scenario.driver(client=parent))

        assert result_of(scenario, job_id) == [[{"é": [1.5]}, [True]]]


@function_workers
def test_dependent_reads_results_of_jobs_and_group(scenario: Scenario) -> None:
    group = uuid.uuid4().hex
    first = scenario.enqueue(args="first")
    scenario.enqueue_all([scenario.spec(args=number, groups=[group]) for number in range(3)])
    job_id = enqueue(scenario, {"inputs": True}, depends=[[first, ["success"]], [f"group:{group}", ["success"]]])

    driver = scenario.worker()

    assert result_of(scenario, job_id) == [["first", 0, 1, 2]]
    assert driver.ok("group_results", group=group) == {"results": [0, 1, 2]}

    scenario.cluster.request("DELETE", f"/v1/jobs/{first + 1}")
    driver.error("group_results", group=group)


def test_waits_for_many_jobs_share_requests(scenario: Scenario) -> None:
    job_ids = scenario.enqueue_all([scenario.spec(args=number) for number in range(300)])
    driver = scenario.driver()
    calls = [driver.send("wait", job=job_id, timeout_ms=WAIT_MS) for job_id in job_ids]

    def are_all_awaited() -> bool:
        polls = scenario.proxy.requests(lambda request: request.is_open and request.awaited_jobs)
        return len(polls) <= 4 and {job_id for poll in polls for job_id in poll.awaited_jobs} == set(job_ids)

    until("at most four long polls to cover all jobs", are_all_awaited)
    scenario.worker(slots=300, driver=scenario.driver(scenario.cluster.addresses.values()))
    assert [call.ok()["result"] for call in calls] == list(range(300))


@pytest.mark.only("go")
def test_parent_of_ten_thousand_children_reads_results_in_pages(scenario: Scenario) -> None:
    queue = f"{scenario.queue}-children"
    scenario.driver(scenario.cluster.addresses.values()).ok("work", queue=queue, slots=500, grace_ms=0)
    job_id = enqueue(scenario, {"all": "parts", "jobs": [scenario.spec(args=n, queue=queue) for n in range(10_000)]})
    scenario.worker()
    assert result_of(scenario, job_id) == [list(range(10_000))]
    assert len(distinct(scenario.proxy.requests(lambda request: "/replay" in request.path))) <= 20

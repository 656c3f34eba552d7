"""Submits jobs for the `workflow` handler, and reads what became of their steps."""

from .driver import Driver
from .messages import Json
from .polling import until
from .scenario import FINAL_STATUSES, Scenario

DAY_MS = 86_400_000


def enqueue(scenario: Scenario, *instructions: Json, **fields: object) -> int:
    return scenario.enqueue("workflow", list(instructions), **fields)


def held_step(scenario: Scenario, name: str, **fields: object) -> Json:
    """A step that runs until the scenario's `release` is called."""
    return {"run": name, "hold": str(scenario.release_file), **fields}


def deploy(scenario: Scenario, before: list[Json], after: list[Json]) -> Json:
    """Code that changes when the scenario's `release` is called."""
    return {"if": str(scenario.release_file), "then": after, "else": before}


def stop(worker: Driver) -> None:
    worker.send("stop")
    worker.assert_stops_cleanly()


def send_signal(scenario: Scenario, job_id: int, name: str, value: object = None) -> None:
    scenario.cluster.request("POST", f"/v1/jobs/{job_id}/signals", {"name": name, "value": value})


def result_of(scenario: Scenario, job_id: int) -> object:
    job = scenario.finished_job(job_id)
    assert job["status"] == "success", job
    return job["ops"][0]["result"]


def wait_until_suspended(scenario: Scenario, job_id: int, code: str) -> Json:
    def is_suspended(job: Json) -> bool:
        return job["status"] == "blocked" and code in (reason["code"] for reason in job["wait_reasons"])

    return scenario.wait_for_job(job_id, f"to wait for {code}", is_suspended)


def wait_until_suspended_at(scenario: Scenario, job_id: int, step: str) -> None:
    """Waits until the job is suspended while this wait is open."""

    def is_suspended(job: Json) -> bool:
        return job["status"] == "blocked" and step_statuses(scenario, job_id).get(step) == "waiting"

    scenario.wait_for_job(job_id, f"to wait at {step}", is_suspended)


def wait_until_diverged(scenario: Scenario, job_id: int) -> list[str]:
    """Returns the steps that the divergence names."""

    def diverged_steps() -> list[str] | None:
        job = scenario.job(job_id)
        assert job["status"] not in FINAL_STATUSES, job
        divergence = summary_of(scenario, job_id).get("diverged")
        return list(divergence["steps"]) if divergence else None

    return until(f"job {job_id} to diverge", diverged_steps)


def summary_of(scenario: Scenario, job_id: int) -> Json:
    return dict(scenario.cluster.request("GET", f"/v1/jobs/{job_id}/steps/summary"))


def step_statuses(scenario: Scenario, job_id: int) -> dict[str, str]:
    return {step["name"]: step["status"] for step in scenario.cluster.request("GET", f"/v1/jobs/{job_id}/steps")["steps"]}


def step_names(worker: Driver, job_id: int) -> list[str]:
    """The steps of the job whose code this worker has started, in order."""
    return [event["name"] for event in worker.events("step", job=job_id)]


def log_lines(scenario: Scenario, job_id: int) -> list[str]:
    return [line["text"] for line in scenario.cluster.request("GET", f"/v1/jobs/{job_id}/log")["log"]]


def lose_worker_during(scenario: Scenario, step: str) -> None:
    """Starts the scenario's first worker, kills it in this step unless the step has crashed it, and expires its lease."""
    worker = scenario.driver()
    worker.send("work", queue=scenario.queue, slots=1, grace_ms=0)
    worker.wait_for_event("step", name=step)
    worker.close()
    scenario.evict_first_worker()


def suspend_as_released_worker(scenario: Scenario, job_id: int, outcomes: list[Json]) -> None:
    """Records the outcomes and opens the wait `approval`, without any receipt, as an earlier release does."""
    claim = {"worker": {"id": scenario.queue}, "queues": [scenario.queue], "kinds": ["workflow"], "start": True}
    (grant,) = scenario.cluster.request("POST", "/v1/claim", claim | {"steps": True, "step_outcomes": True})["jobs"]
    calls = {"record": outcomes, "suspend": [{"name": "approval", "type": "signal", "signal": "approval"}]}
    for verb, steps in calls.items():
        item = {"job": job_id, "lease": grant["lease"], "do": verb, "steps": steps}
        assert scenario.cluster.request("POST", "/v1/leases", {"items": [item]})["results"][0]["ok"]

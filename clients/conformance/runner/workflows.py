"""Submits jobs for the `workflow` handler, and reads what became of their steps."""

from .driver import Driver
from .messages import Json
from .scenario import Scenario

DAY_MS = 86_400_000


def enqueue(scenario: Scenario, *instructions: Json, **fields: object) -> int:
    return scenario.enqueue("workflow", list(instructions), **fields)


def held_step(scenario: Scenario, name: str, **fields: object) -> Json:
    """A step that runs until the scenario's `release` is called."""
    return {"run": name, "hold": str(scenario.release_file), **fields}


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


def step_statuses(scenario: Scenario, job_id: int) -> dict[str, str]:
    return {step["name"]: step["status"] for step in scenario.cluster.request("GET", f"/v1/jobs/{job_id}/steps")["steps"]}


def step_names(worker: Driver, job_id: int) -> list[str]:
    """The steps of the job whose code this worker has started, in order."""
    return [event["name"] for event in worker.events("step", job=job_id)]


def log_lines(scenario: Scenario, job_id: int) -> list[str]:
    return [line["text"] for line in scenario.cluster.request("GET", f"/v1/jobs/{job_id}/log")["log"]]

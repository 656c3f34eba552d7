"""Each client's test mode, which must predict what a cluster does."""

import itertools

from runner.messages import Json
from runner.scenario import Scenario, timing_sensitive


def option_combinations(scenario: Scenario) -> list[Json]:
    jobs = [
        scenario.spec("echo"),
        scenario.spec("fail", {"message": "no", "permanent": False}),
        scenario.spec("fail", {"message": "no", "permanent": True}),
        scenario.spec("snooze", {"delay_ms": 1, "times": 2}),
        scenario.spec("hold", scenario.held_args(), timeout_s=scenario.short_ms / 5000),
    ]
    return [
        job | {"retries": retries, "rerun_on_loss": rerun_on_loss}
        for job, retries, rerun_on_loss in itertools.product(jobs, [0, 1], [True, False])
    ]


@timing_sensitive
def test_test_mode_agrees_with_cluster(scenario: Scenario) -> None:
    specs = option_combinations(scenario)
    # A separate driver keeps the simulations' events separate from the worker's.
    simulator = scenario.driver([scenario.closed_address()])

    job_ids = scenario.enqueue_all(specs)
    worker = scenario.worker(slots=len(specs))
    simulated = [simulator.ok("simulate", job=spec) for spec in specs]
    jobs = [scenario.finished_job(job_id) for job_id in job_ids]
    worker.ok("ping")

    for spec, job, prediction in zip(specs, jobs, simulated, strict=True):
        runs = len(worker.events("started", job=job["id"]))
        assert prediction == {"status": job["status"], "reason": job["fail_reason"], "runs": runs}, spec

"""Every job that makes no progress has a true explanation, and a healthy cluster raises no alarm.

Each queue has one job and a random obstacle, which only the test knows. The test plays the workers, because no library has
each defect. The conformance suite checks that the libraries register their stuck handlers as these workers do.
"""

import random
import re
from contextlib import closing

import pytest

from chaos.harness.api import Api
from chaos.harness.clock_node import ClockNode
from chaos.harness.lifetime import WEEK_MS
from chaos.harness.terminal import finish
from chaos.promises import Promise

HOUR_MS = 3_600_000
#: Longer than the health check waits for a worker.
PATIENT_MS = 120_000
#: For each obstacle, the phrases that blame it. At least one must appear, and none that belongs only to another obstacle.
BLAME = {
    "busy_worker": ["slot"],
    "full_limit": ["job {blocker} holds limit group"],
    "dependency": ["job {blocker}"],
    "paused_queue": ["queue is paused", "Queue {queue} is paused"],
    "paused_worker": ["workers that serve it are paused"],
    "no_worker": ["no worker runs"],
    "idle_worker": ["worker {worker} has stopped claiming"],
    "stuck_worker": ["Worker {worker} is stuck"],
}
#: A true statement about one obstacle can match these others.
ALSO_TRUE = {"full_limit": ["dependency"], "stuck_worker": ["idle_worker", "busy_worker"]}
#: These are normal in a cluster that works, so only `why` may mention them.
HEALTHY = ("busy_worker", "full_limit", "dependency")


class Stall:
    """A queue whose job cannot start until `resolve` is called."""

    def __init__(self, api: Api, number: int, obstacle: str) -> None:
        self.obstacle = obstacle
        self.queue = f"queue{number}x"
        self.worker = f"worker{number}x"
        self._api = api
        self._defect = obstacle
        self._grants = []

        spec = {"queue": self.queue, "kind": "work", "limits": [f"{self.queue}:1"] if obstacle == "full_limit" else []}
        self.blocker = None
        if obstacle in HEALTHY:
            (self.blocker,) = api.submit([spec])
        self.heartbeat()
        (self.job,) = api.submit([spec | ({"depends": [[self.blocker, ["success"]]]} if obstacle == "dependency" else {})])
        self._set_paused("pause")

    def heartbeat(self) -> None:
        """Does what the worker keeps doing while the job waits."""
        if self._defect == "no_worker":
            return
        slots = 1 if self.obstacle == "busy_worker" else 2
        metadata = {"stuck_handlers": {"slots": slots, "job": 0}} if self._defect == "stuck_worker" else {}
        entry = {"slots": slots, "queues": [self.queue], "kinds": ["work"], "metadata": metadata, "ttl_ms": HOUR_MS}
        self._api.call("PUT", f"/v1/workers/{self.worker}", entry)

        if self._defect not in ("idle_worker", "stuck_worker") and len(self._grants) < slots:
            self._claim()

    def resolve(self) -> None:
        self._defect = None
        self._set_paused("resume")
        # The first round finishes the blocker, and the second one the job.
        for _ in range(2):
            self.heartbeat()
            while self._grants:
                self._api.call("POST", "/v1/leases", {"items": [finish(self._grants.pop(), outcome="success")]})

    def alarms(self, health) -> list[str]:
        problems = health["problems"]
        return [problem["text"] for problem in problems if problem.get("queue") == self.queue or self.worker in problem["text"]]

    def blamed_obstacles(self, statements: list[str]) -> set[str]:
        def is_blamed(phrases):
            return any(re.search(rf"{phrase.format(**vars(self))}(?!\d)", text) for phrase in phrases for text in statements)

        return {obstacle for obstacle, phrases in BLAME.items() if is_blamed(phrases)}

    def _claim(self) -> None:
        claim = {"worker": {"id": self.worker}, "queues": [self.queue], "kinds": ["work"], "start": True, "lease_ms": HOUR_MS}
        self._grants += self._api.call("POST", "/v1/claim", claim)["jobs"]

    def _set_paused(self, verb: str) -> None:
        if self.obstacle == "paused_queue":
            self._api.call("PUT", f"/v1/queues/{self.queue}", {"paused": verb == "pause"})
        elif self.obstacle == "paused_worker":
            self._api.call("POST", f"/v1/workers/{self.worker}/{verb}", {})


@pytest.fixture
def clock_node(tmp_path):
    with ClockNode(tmp_path) as node:
        yield node


@pytest.fixture
def api(clock_node):
    with closing(Api(clock_node, clock_node.token_file("operator", "admin"))) as api:
        yield api


def let_jobs_wait(clock_node, stalls, milliseconds):
    for stall in stalls:
        stall.heartbeat()
    clock_node.advance(milliseconds)
    for stall in stalls:
        stall.heartbeat()


def check_explanation(api, health, stall, verdict):
    assert api.get(f"/v1/jobs/{stall.job}")["status"] in ("queued", "blocked"), stall.obstacle
    why = api.get(f"/v1/jobs/{stall.job}/why")
    statements = why["explanation"] + [reason["message"] for reason in why["wait_reasons"]] + stall.alarms(health)
    history = "\n".join(statements)

    blamed = stall.blamed_obstacles(statements) - set(ALSO_TRUE.get(stall.obstacle, ()))
    verdict.compare(Promise.EXPLAINED_WAITS, {"the obstacle": {stall.obstacle}, "the explanation": blamed}, history)
    alarms = {"needed": stall.obstacle not in HEALTHY, f"raised for {stall.obstacle}": bool(stall.alarms(health))}
    verdict.compare(Promise.EXPLAINED_WAITS, alarms, history)


def test_job_without_progress_has_true_explanation_and_healthy_cluster_no_alarm(clock_node, api, verdict, seed, repetitions):
    choices = random.Random(seed)
    problems_of_setup = [problem["code"] for problem in api.get("/v1/health")["problems"]]

    for round_number in range(repetitions):
        obstacles = [*BLAME, *choices.choices(list(BLAME), k=len(BLAME))]
        choices.shuffle(obstacles)
        stalls = [Stall(api, 100 * round_number + number, obstacle) for number, obstacle in enumerate(obstacles)]
        resolved = []

        # A week is enough to cover aging, and more would let the tokens near their expiration.
        for milliseconds in [PATIENT_MS, WEEK_MS if round_number == 0 else HOUR_MS]:
            let_jobs_wait(clock_node, stalls + resolved, milliseconds)
            health = api.get("/v1/health")
            for stall in stalls:
                check_explanation(api, health, stall, verdict)
            for stall in resolved:
                verdict.compare(Promise.EXPLAINED_WAITS, {"needed": [], "raised": stall.alarms(health)}, stall.obstacle)

            for _ in BLAME:
                resolved.append(stalls.pop())
                resolved[-1].resolve()
                assert api.get(f"/v1/jobs/{resolved[-1].job}")["status"] == "success"

        let_jobs_wait(clock_node, resolved, PATIENT_MS)
        health = api.get("/v1/health")
        problems = {"at first": problems_of_setup, "after all jobs ran": [problem["code"] for problem in health["problems"]]}
        verdict.compare(Promise.EXPLAINED_WAITS, problems, str(health))

"""Random requests for workflows and batches (level 13)."""

from __future__ import annotations

from .node import DAY_MS, QUEUES, SHORT_BACKOFF, Json, after, task
from .random_workload import RandomWorkload
from .step_outcomes import suspend
from .workflows import children, step

SIGNALS = ["item", "done"]
ENTITIES = ["cart", "chat", "order"]
STEP_TYPES = ["run", "run", "signal", "signal", "sleep", "children"]
GROUPS = ["x", "y", "z"]


class RandomWorkflows(RandomWorkload):
    """Adds steps, signals, cancellations and batches to the basic requests. Few names are used, so that requests collide."""

    def step(self) -> None:
        weights = {
            super().step: 4,
            self.submit_workflow: 2,
            self.claim_workflow: 5,
            self.record_steps: 8,
            self.end_run: 6,
            self.signal: 4,
            self.intervene: 3,
            self.change_batch: 2,
        }
        self.random.choices(list(weights), weights=list(weights.values()))[0]()

    def workflow_spec(self) -> Json:
        pick = self.random.choice
        fields = self.sample({"groups": [pick(GROUPS)], "on_failure": "error", "unique": pick(ENTITIES)}, 0.3)
        if "unique" in fields:
            fields |= self.sample({"on_conflict": pick(["replace", "retry_failed", "skip_succeeded"])}, 0.4)
        return task("entities", retries=pick([0, 0, 1]), backoff=SHORT_BACKOFF, **fields)

    def submit_workflow(self) -> None:
        self.jobs += self.node.submit(self.workflow_spec())

    def claim_workflow(self) -> None:
        # Claims by ID resume recent workflows, which would otherwise wait behind the backlog.
        by_id: Json = {"ids": sorted(set(self.jobs[-8:]))}
        target = self.random.choice([by_id, {"queues": ["entities"]}, {"queues": ["entities"]}, {"queues": QUEUES}])
        support: Json = {"step_outcomes": self.random.random() < 0.9}
        if self.node.level >= 16:
            support = {"step_outcomes": True, "undo": self.random.random() < 0.8}
        leases = self.node.claim(max=2, steps=True, **support, **target)
        self.leases += leases
        self.jobs += [lease["job"] for lease in leases]

    def step_name(self, step_type: str) -> str:
        return f"{step_type} {self.random.randrange(4)}"

    def step_spec(self) -> Json:
        pick = self.random.choice
        step_type = pick(STEP_TYPES)
        name = self.step_name(step_type)
        if self.random.random() < 0.25:
            endings: list[Json] = [{"abandoned": True}, {"error": "failed", "reason": pick(["exception", "canceled", "time"])}]
            return step(name, step_type, **pick(endings), **({"children": 2} if step_type == "children" else {}))

        if step_type == "children":
            return children(name, self.workflow_spec(), self.workflow_spec())
        if step_type == "signal":
            return step(name, step_type, signal=pick(SIGNALS), **self.sample({"timeout_ms": pick([20, DAY_MS])}, 0.4))
        if step_type == "sleep":
            return step(name, step_type, ms=pick([20, 200, DAY_MS]))
        return step(name, step_type, result=self.random.randrange(100))

    def record_steps(self) -> None:
        if not self.leases:
            return

        leases = [self.random.choice(self.leases[-4:])]
        steps = [self.step_spec() for _ in range(self.random.randint(1, 3))]
        running = [{"name": self.step_name("run"), **self.sample({"retries": self.random.randrange(2)}, 0.5)}]
        details = self.sample({"running": running, "reached": self.random.randrange(6), "compensate_on_cancel": True}, 0.4)
        if self.node.level >= 16:
            details |= self.sample({"undos": [spec["name"] for spec in steps if spec["type"] == "run"]}, 0.3)
        self.node.report(leases, "record", steps=list({spec["name"]: spec for spec in steps}.values()), **details)

        if self.random.random() < 0.2:
            self.node.report(
                leases, "touch", log=[{"value": 1}, {"value": 2, "step": "run 0"}], log_seq=self.random.randint(1, 3)
            )

    def end_run(self) -> None:
        if not self.leases:
            return

        pick = self.random.choice
        leases = [self.leases.pop(self.random.randrange(len(self.leases)))]
        ending = pick(["suspend", "suspend", "success", "success", "failure", "failure", "release"])
        if ending == "suspend":
            suspend(self.node, leases, self.step_spec(), **self.sample({"resume": True}, 0.2))
        elif ending == "success":
            if self.node.level >= 16:
                self.run_undos(leases[0])
            self.node.succeed(leases, result=pick(["small", "large" * 300]))
        elif ending == "failure":
            facts = {"retryable": False, "raised_by_handler": True, "failed_steps": [self.step_name(pick(STEP_TYPES))]}
            if self.node.level >= 16:
                facts["step_failed"] = True
            self.node.fail(leases, pick(["exception", "time", "lost_contact"]), **self.sample(facts, 0.3))
        else:
            self.node.report(leases, "release", cause=pick(["interrupted", "snoozed"]))

    def run_undos(self, lease: Json) -> None:
        """Records the pending undos of a job that is undoing its steps."""
        path = f"/v1/jobs/{lease['job']}/steps"
        if self.node.get(f"{path}/summary").get("undoing"):
            for stored in reversed(self.node.get(path)["steps"]):
                if stored.get("undo") == "pending":
                    self.node.report([lease], "record", steps=[step(f"undo({stored['name']})", "run")])

    def signal(self) -> None:
        pick = self.random.choice
        signal: Json = {"name": pick(SIGNALS), "value": self.random.randrange(100), **self.sample({"key": pick("klm")}, 0.3)}
        if self.random.random() < 0.6:
            self.node.signal(self.recent_job(), **signal)
            return

        spec = {**self.workflow_spec(), "unique": pick(ENTITIES)}
        response = self.node.call("POST", "/v1/signals", {**signal, "unique": spec["unique"], **self.sample({"job": spec}, 0.8)})
        if "id" in response:
            self.jobs.append(response["id"])

    def intervene(self) -> None:
        pick = self.random.choice
        job = self.recent_job()
        if self.random.random() < 0.6:
            self.node.act(job, "cancel", **pick([{}, {}, {"kill": True}, {"force": True}]))
            return
        steps = self.node.get(f"/v1/jobs/{job}/steps").get("steps")
        self.node.act(job, "retry", **(self.sample({"from_step": pick(steps)["name"]}, 0.6) if steps else {}))

    def change_batch(self) -> None:
        pick = self.random.choice
        group = pick(GROUPS)
        action = pick(["members", "members", "callback", "callback", "batches", "reset", "replace", "retry", "cancel"])

        if action == "members":
            rows = self.random.sample(range(6), 3)
            members = [task("entities", groups=[group], unique=f"row {row}", index=row, retries=0, max_fails=3) for row in rows]
            self.jobs += self.node.submit(*members, **self.sample({"once": True}, 0.5))
        elif action == "callback":
            self.jobs += self.node.submit(task("entities", depends=after(f"group:{group}", *pick([[], ["success"], ["error"]]))))
        elif action == "replace":
            replacement = {"old": self.recent_job(), **self.sample({"new": self.recent_job()}, 0.7)}
            self.node.call("POST", f"/v1/groups/{group}/replace", {"jobs": [replacement]})
        elif action in ("retry", "cancel"):
            self.node.bulk(action, {"group": group})
        else:
            self.node.call("POST", f"/v1/groups/{group}/{action}", {})

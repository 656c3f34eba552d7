"""Random requests for resubmitted lists, continuations and schedule runs (level 14)."""

from __future__ import annotations

from .node import DAY_MS, Json, Node, after, task
from .random_workflows import SIGNALS, RandomWorkflows
from .schedule_runs import backfill
from .step_outcomes import suspend
from .workflows import step

QUEUE = "lists"
GROUPS = ["north", "south"]
SCHEDULE = "random"


class RandomResubmissions(RandomWorkflows):
    """Adds lists that are edited and submitted again. They have their own queue, so that their batches often finish."""

    def __init__(self, node: Node, seed: int) -> None:
        super().__init__(node, seed)
        self.list_jobs = node.submit(task(QUEUE))
        node.put(f"/v1/schedules/{SCHEDULE}", cron="0 0 1 6 *", overlap="skip", whole_run=True, spec=task("scripts"))

    def step(self) -> None:
        weights = {
            super().step: 24,
            self.submit_list: 6,
            self.run_list_jobs: 4,
            self.change_list_job: 3,
            self.run_with_receipts: 3,
            self.run_schedule: 1,
        }
        self.random.choices(list(weights), weights=list(weights.values()))[0]()

    def recent_list_job(self) -> int:
        return self.random.choice(self.list_jobs[-15:])

    def line(self, **fields: object) -> Json:
        options = {"on_failure": "error", "expire_ms": self.random.choice([1, DAY_MS]), "kind": "python:load", "priority": 2}
        return task(QUEUE, retries=0, **self.sample(options, 0.15), **fields)

    def submit_list(self) -> None:
        submit = self.random.choice([self.submit_window, self.submit_table, self.submit_pipeline, self.submit_callback])
        self.list_jobs += [job for job in submit(self.random.choice(GROUPS)) if job <= self.node.last_job]

    def submit_window(self, group: str) -> list[int]:
        days = self.random.sample(range(8), self.random.randint(1, 3))
        policies: list[Json] = [{"once": True}, {"once": True}, {"on_conflict": "skip_succeeded"}, {}]
        return self.node.submit(*(self.line(groups=[group], unique=f"day {day}") for day in days), **self.random.choice(policies))

    def submit_table(self, group: str) -> list[int]:
        rows = {key: self.line(body=self.random.choice("112"), params={"sample": key}) for key in self.random.sample("abcd", 2)}
        return self.node.submit_keyed(group, rows)

    def submit_pipeline(self, group: str) -> list[int]:
        pick = self.random.choice
        inputs = pick([[], after(self.recent_list_job()), after(f"group:{group}")])
        load = self.line(unique=f"{group} load", depends=inputs)
        report = self.line(unique=f"{group} report", depends=after(-1, pick(["success", "success", "error"])))
        return self.node.submit(load, report, once=True, **self.sample({"revisions": [pick("12"), "1"]}, 0.4))

    def submit_callback(self, group: str) -> list[int]:
        depends = after(f"group:{group}", *self.random.choice([[], ["success"]]))
        return self.node.submit(self.line(unique=f"{group} merge", depends=depends), once=self.random.random() < 0.8)

    def run_list_jobs(self) -> None:
        leases = self.node.claim(queues=[QUEUE], **self.sample({"kinds": ["python"], "max": 2}, 0.15))
        self.random.shuffle(leases)
        # A request between the claim and the finish meets running jobs.
        if self.random.random() < 0.3:
            self.submit_list()

        failures = self.random.choice([0, 0, 1])
        self.node.fail(leases[:failures])
        self.node.succeed(leases[failures:], result=1, **self.sample({"jobs": [self.line()], "remove": True}, 0.1))

    def change_list_job(self) -> None:
        job = self.recent_list_job()
        group = self.random.choice(GROUPS)
        action = self.random.choice(["rerun", "rerun", "retry", "cancel", "archive", "delete", "delete", "replace", "reset"])
        if action == "delete":
            self.node.call("DELETE", f"/v1/jobs/{job}")
        elif action == "replace":
            replacement = {"old": job, **self.sample({"new": self.recent_list_job()}, 0.5)}
            self.node.call("POST", f"/v1/groups/{group}/replace", {"jobs": [replacement]})
        elif action == "reset":
            self.node.call("POST", f"/v1/groups/{group}/reset", {})
        else:
            self.node.act(job, action)

    def run_with_receipts(self) -> None:
        pick = self.random.choice
        queue = pick([QUEUE, "entities"])
        leases = self.node.claim(queues=[queue], max=1, steps=True, step_outcomes=True)
        if not leases:
            return
        job = leases[0]["job"]
        self.list_jobs.append(job)

        self.node.signal(job, pick(SIGNALS), key=pick("klm"))
        steps = [step("next", "signal", signal=pick(SIGNALS)), self.step_spec()]
        self.node.report(leases, "record", steps=steps, receipt={}, **self.sample({"compensate_on_cancel": True}, 0.3))
        if self.random.random() < 0.2:
            self.node.act(job, "cancel")

        receipt = self.sample({"read": ["next"], "received": 1, "emitted": 1, "canceled": True}, 0.3)
        ending = pick(["continue", "continue", "succeed", "suspend"])
        if ending == "suspend":
            suspend(self.node, leases, receipt={**receipt, "resume_after_ms": 20})
        else:
            self.node.succeed(leases, receipt=receipt, **({"continue_as": task(queue)} if ending == "continue" else {}))

    def run_schedule(self) -> None:
        if self.random.random() < 0.5:
            self.node.call("POST", f"/v1/schedules/{SCHEDULE}/run", {})
        else:
            backfill(self.node, SCHEDULE, missing=self.random.random() < 0.5)

        for lease in self.node.claim(queues=["scripts"]):
            self.list_jobs.append(lease["job"])
            self.node.parent_job = lease["job"]
            self.submit_list()
            self.submit_list()
            self.node.parent_job = None

            if self.random.randrange(3) < 2:
                self.node.succeed([lease])
            else:
                self.node.fail([lease])

"""The random requests between the scenarios."""

from __future__ import annotations

import random

from .node import DAY_MS, FAIL_REASONS, QUEUES, SHORT_BACKOFF, WORKERS, Json, Node, after, task


class RandomWorkload:
    """Sends seeded random requests for a few shared queues, to combine rules in ways that the scenarios do not."""

    def __init__(self, node: Node, seed: int) -> None:
        self.node = node
        self.random = random.Random(seed)
        self.leases: list[Json] = []
        self.jobs = node.submit(task("red"))

    def run(self, steps: int) -> None:
        for _ in range(steps):
            self.step()

    def step(self) -> None:
        actions = [self.submit, self.claim, self.report, self.change_job, self.change_setting]
        self.random.choices(actions, weights=[4, 4, 7, 4, 1])[0]()

    def recent_job(self) -> int:
        return self.random.choice(self.jobs[-25:])

    def sample(self, fields: Json, probability: float) -> Json:
        return {name: value for name, value in fields.items() if self.random.random() < probability}

    def settings(self) -> Json:
        """Returns a value for each field that both a submission and an edit accept."""
        pick = self.random.choice
        return {
            "priority": self.random.randint(-3, 3),
            "groups": [pick("xy")],
            "unique": pick("abcdef"),
            "limits": [pick(["db:2", "api:1", "db"])],
            "needs": {"cores": pick([0.5, 1, 4]), "ram_mb": pick([100, 900, 4000]), "time_s": pick([10, 4000])},
            "resource_group": pick(["light", "heavy"]),
            "on_failure": pick(["bury", "error"]),
            "retries": self.random.randint(1, 3),
            "rerun_on_loss": False,
        }

    def spec(self) -> Json:
        pick = self.random.choice
        targets: list[int | str] = [self.recent_job(), self.recent_job(), -1, "group:x"]
        target = pick(targets)
        statuses = [] if target == "group:x" else pick([[], ["success"], ["error"], ["success", "canceled"]])
        dependency = {"depends": after(target, *statuses)}

        variants: list[Json] = [{}, dependency, {"shell": pick("pqr")}, {"ops": [{"kind": "task"}, {"kind": "task"}]}]
        work = pick(variants)
        start = pick([{"delay_ms": 30}, {"delay_ms": DAY_MS}, {"run_at_ms": self.node.now_ms() + pick([-5000, 100])}])
        return task(pick(QUEUES), backoff=SHORT_BACKOFF, **work, **self.sample({**self.settings(), **start}, 0.25))

    def submit(self) -> None:
        specs = [self.spec() for _ in range(self.random.randint(1, 4))]
        options = self.sample({"atomic": True, "once": True, "environment": {"A": "1"}}, 0.2)
        if "once" in options:
            specs = [{**spec, "unique": key} for spec, key in zip(specs, self.random.sample("abcdef", 4), strict=False)]
        ids = self.node.submit(*specs, **options)
        self.jobs += [job for job in ids if job <= self.node.last_job]

    def claim(self) -> None:
        worker = self.random.choice(list(WORKERS))
        target: Json = {"queues": self.random.sample(QUEUES, self.random.randint(1, 3))}
        if self.random.random() < 0.2:
            target = {"ids": [self.recent_job()], **self.sample({"any_state": True}, 0.5)}
        options = self.sample({"free": WORKERS[worker], "start": False, "kinds": ["task"], "lease_ms": 2000}, 0.3)
        self.leases += self.node.claim(worker, max=self.random.randint(1, 4), **target, **options)

    def report(self) -> None:
        if not self.leases:
            return

        leases = [self.leases.pop(self.random.randrange(len(self.leases)))]
        action = self.random.choice(["success", "success", "failure", "failure", "failure", "touch", "release", "bury"])
        usage = {"wall_ms": self.random.choice([50, 90_000]), "peak_ram_mb": self.random.choice([30, 2500])}
        if action in ("release", "bury"):
            self.node.report(leases, action, **self.sample({"priority": 2, "reason": "not here"}, 0.3))
            return

        self.node.report(leases, "start")
        if action == "success":
            self.node.succeed(leases, **usage, **self.sample({"jobs": [self.spec()], "remove": True, "result": [1]}, 0.15))
        elif action == "failure":
            details = self.sample({"retryable": False, "delay_ms": 10, "exit_code": 128, **usage}, 0.25)
            self.node.fail(leases, self.random.choice(FAIL_REASONS), **details)
        else:
            self.node.report(leases, "touch", log=[{"text": "line"}], log_seq=1, progress={"fraction": 0.5}, checkpoint=1)
            self.leases += leases

    def change_job(self) -> None:
        job = self.recent_job()
        action = self.random.choice(["kick", "kick", "bury", "cancel", "priority", "archive", "rerun", "edit", "delete", "bulk"])
        if action == "edit":
            fields = {**self.settings(), "queue": self.random.choice(QUEUES)}
            version = self.node.get(f"/v1/jobs/{job}").get("version", 1) - self.random.randint(0, 1)
            self.node.edit(job, comment="edited", **self.sample({**fields, "version": version}, 0.2))
        elif action == "delete":
            self.node.call("DELETE", f"/v1/jobs/{job}")
        elif action == "bulk":
            selection = {"queue": self.random.choice(QUEUES), "status": ["buried", "error", "canceled"]}
            self.node.bulk(self.random.choice(["kick", "kick", "cancel", "archive"]), selection)
        elif action == "cancel":
            self.node.act(job, action, **self.random.choice([{}, {"kill": True}, {"after_op": True}]))
        elif action == "priority":
            self.node.act(job, action, priority=self.random.randint(-5, 5))
        else:
            self.node.act(job, action)

    def change_setting(self) -> None:
        queue = self.random.choice(QUEUES)
        worker = self.random.choice(list(WORKERS))
        setting = self.random.choice(["pause", "limit", "register", "deregister"])
        if setting == "pause":
            self.node.put(f"/v1/queues/{queue}", paused=True, **self.sample({"for_ms": DAY_MS}, 0.5))
            self.node.put(f"/v1/queues/{queue}", paused=True, for_ms=1)
            self.claim()
            self.node.put(f"/v1/queues/{queue}", paused=False)
        elif setting == "limit":
            self.node.put("/v1/limits/db", max=self.random.randint(1, 4))
        elif setting == "register":
            self.node.register(worker, self.random.sample(QUEUES, 2))
        else:
            self.node.call("DELETE", f"/v1/workers/{worker}")

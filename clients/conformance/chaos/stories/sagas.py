"""Workflows with an undo list, which fail or are canceled at a random moment."""

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from runner.messages import Json
from runner.scenario import FINAL_STATUSES
from runner.workflows import DAY_MS

from ..harness.api import Rejected
from ..harness.story import Story
from ..promises import Promise

UNKNOWN_JOB = 10**15
FAILING_STEPS: list[Json] = [
    {"run": "failing", "fail": "permanent"},
    {"run": "failing", "fail": "retryable"},
    {"run": "failing", "fail": "oversized"},
    {"run": "failing", "fail": "unencodable"},
    {"wait": "failing", "timeout_ms": 100},
    {"all": "failing", "jobs": [{"kind": "echo", "queue": "default", "depends": [[UNKNOWN_JOB, ["success"]]]}]},
]
UNSERVED_QUEUE = "unserved"
#: A history with three such signals has several pages.
LARGE_SIGNAL_BYTES = 1_500_000


def failing_saga(story: Story) -> None:
    saga = Saga(story, story.random.choice(FAILING_STEPS))
    for stage in saga.stages:
        saga.reach(stage)
        saga.release(stage)
    saga.follow_compensation()
    saga.check()


def saga_with_full_history(story: Story) -> None:
    """Unread signals use up the job's storage, so that a step's result no longer fits."""
    saga = Saga(story, {"run": "failing", "result": "x" * 200_000})
    *earlier, last = saga.stages
    for stage in earlier:
        saga.reach(stage)
        saga.release(stage)

    saga.reach(last)
    for size in (1_000_000, 100_000):
        with suppress(Rejected):
            for _ in range(100):
                story.api.call("POST", f"/v1/jobs/{saga.job}/signals", {"name": "filler", "value": "x" * size})
    saga.release(last)
    saga.follow_compensation()
    saga.check()


def redeployed_saga(story: Story) -> None:
    """A deploy adds, removes or reorders the finished steps of a waiting saga, which is then canceled."""
    steps: list[Json] = [{"run": f"book-{index}"} for index in range(3)]
    after = story.random.sample(steps, story.random.randint(1, 3))
    for index in range(story.random.randint(0, 2)):
        added: list[Json] = [{"run": f"added-{index}"}, {"sleep": f"added-{index}", "ms": 1}]
        after.insert(story.random.randint(0, len(after)), story.random.choice(added))
    documents: list[Json] = [{"wait": f"document-{index}"} for index in range(3 if story.chance(0.15) else 0)]

    def guarded(instructions: list[Json]) -> list[Json]:
        """The refund covers everything after the last booking."""
        start = 1 + max(index for index, step in enumerate(instructions) if step in steps)
        body = [*instructions[start:], {"wait": "approval"}]
        return [*instructions[:start], {"try": body, "undo": [{"run": "refund", "compensation": True}]}]

    program: list[Json] = [*documents, {"if": story.gate("deploy"), "then": guarded(after), "else": guarded(steps)}]
    job = story.submit(story.spec(program, kind="compensating_workflow"))
    for document in documents:
        story.signal(job, document["wait"], "x" * LARGE_SIGNAL_BYTES)
    story.until("the saga to wait", lambda: "approval" in story.steps(job) or story.job(job)["status"] in FINAL_STATUSES)
    story.suspends(job)
    story.excuse_losses(job)

    story.open("deploy")
    story.request("POST", f"/v1/jobs/{job}/cancel", {})
    view = story.finished(job)
    story.excuse_losses(job)

    # A new step could follow a removed wait, so it must not start before the handler has called every booking.
    additions = [index for index, step in enumerate(after) if step not in steps]
    if additions and additions[0] < len(steps):
        error = str(view["ops"][0]["history"][-1]["error"]) if view["status"] == "buried" else ""
        story.expect(Promise.COMPENSATION, "cannot compensate" in error, f"the saga is {view['status']}: {error}")
        Path(story.gate("deploy")).unlink()
        story.request("POST", f"/v1/jobs/{job}/retry", {})

    status = story.finished(job)["status"]
    story.excuse_losses(job)
    refund = story.steps(job).get("refund", {}).get("status")
    story.expect(
        Promise.COMPENSATION, (status, refund) == ("canceled", "success"), f"the saga is {status}, and its refund {refund}"
    )


def nested_sagas(story: Story) -> None:
    """Each saga is the child of the previous one, and the outermost is canceled while the innermost waits."""
    depth = story.random.randint(2, 3)
    stage: Json = {"wait": "approval"}
    for level in range(depth):
        undo = {"run": "undo", "hold": story.gate(f"undo-{level}"), "compensation": True}
        program: list[Json] = [{"run": "book"}, {"try": [stage], "undo": [undo]}]
        spec = story.spec(program, kind="compensating_workflow", unique=f"{story.key}-{level}")
        stage = {"all": "child", "jobs": [spec]}
    root = story.submit(spec)

    story.until("the innermost saga to be submitted", lambda: story.find_jobs(unique=f"{story.key}-0"))
    jobs = [story.find_jobs(unique=f"{story.key}-{level}")[0]["id"] for level in range(depth)]
    story.until("the innermost saga to wait", lambda: "approval" in story.steps(jobs[0]))
    story.request("POST", f"/v1/jobs/{root}/cancel", {})

    for level, job in enumerate(jobs):
        has_begun = story.reaches(job, "step", name="undo")
        story.excuse_losses(job)
        story.expect(Promise.COMPENSATION, has_begun, f"saga {job} did not compensate")
        story.hesitate(0.3)
        early = [parent for parent in jobs[level + 1 :] if story.events(parent, "caught")]
        story.expect(Promise.COMPENSATION, not early, f"the sagas {early} compensated before their descendant {job}")
        story.open(f"undo-{level}")
    story.finished(root)


def canceled_saga(story: Story) -> None:
    saga = Saga(story, failing_step=None)
    position = story.random.randrange(len(saga.stages))
    for stage in saga.stages[:position]:
        saga.reach(stage)
        saga.release(stage)

    current, *later = saga.stages[position:]
    is_released_first = story.chance(0.4)
    saga.reach(current)
    with saga.possible_outage(current):
        if is_released_first:
            saga.release(current)
            story.hesitate(0.05)
        is_canceled = saga.cancel()
        if is_canceled and not is_released_first:
            saga.wait_for_parent()

    for stage in later if is_released_first else [current, *later]:
        saga.release(stage)
    saga.follow_compensation()
    saga.check()

    # A handler that is between two steps may start the second before its worker hears of the cancellation.
    if is_canceled and not is_released_first and "pause" not in current:
        started = [stage["note"] for stage in later if story.events(saga.job, "step", name=stage["note"])]
        story.expect(Promise.STEP_BOUNDARY, not started, f"{started} started after a cancellation during {current['note']}")


class Saga:
    """Each stage and each undo step lasts until the story releases it, so the story knows where the handler is."""

    def __init__(self, story: Story, failing_step: Json | None) -> None:
        self._story = story
        self._failing_step = failing_step
        self._is_canceled = False
        self._is_forced = False

        types = [
            "run",
            *story.random.choices(["run", "wait", "pause", "race", "child"], [3, 5, 2, 1, 1], k=story.random.randint(1, 2)),
        ]
        self.stages = [self._stage(type_, f"{type_}-{index}") for index, type_ in enumerate(types)]
        self._undo = [self._stage("run", f"undo-{index}") | {"compensation": True} for index in range(story.random.randint(1, 3))]
        body = [*self.stages, failing_step] if failing_step else self.stages
        spec = story.spec([{"try": body, "undo": self._undo}], kind="compensating_workflow")

        if story.chance(0.3):
            self._root = story.submit(story.spec([{"all": "saga", "jobs": [spec | {"unique": story.key, "grace_s": 1}]}]))
            story.until("the child to be submitted", lambda: story.find_jobs(unique=story.key))
            self.job = max(story.jobs)
        else:
            self.job = self._root = story.submit(spec | {"retries": story.random.randint(0, 1)})

    def reach(self, stage: Json) -> None:
        def has_arrived() -> object:
            if "run" in stage:
                return self._story.events(self.job, "step", name=stage["run"])
            return self._story.events(self.job, "noted", label=self.stages[self.stages.index(stage) - 1]["note"])

        for count in self._story.polls(f"job {self.job} to reach {stage['note']}", 0.02):
            if has_arrived():
                return
            if count % 100 == 0:
                self._story.excuse_losses(self.job)

    def release(self, stage: Json) -> None:
        if "wait" in stage or "race" in stage:
            self._story.signal(self.job, stage["note"], None)
        else:
            self._story.open(stage["note"])

    def cancel(self) -> bool:
        """Cancels the saga or its parent, and returns whether the cluster accepted that."""
        options: Json = self._story.random.choices([{}, {"kill": True}, {"force": True}], [6, 5, 1])[0]
        try:
            self._story.request("POST", f"/v1/jobs/{self._root}/cancel", options)
        except Rejected as rejection:
            has_ended = self._story.job(self._root)["status"] in FINAL_STATUSES
            self._story.expect(Promise.STEP_BOUNDARY, has_ended, f"the cancellation was rejected as {rejection.code}")
            return False

        self._is_canceled = True
        self._is_forced |= "force" in options
        return True

    def wait_for_parent(self) -> None:
        """A canceled parent can still succeed, so its children are canceled only once its run has stopped."""
        if self._root != self.job:
            self._story.finished(self._root)

    @contextmanager
    def possible_outage(self, stage: Json) -> Iterator[None]:
        """May keep all workers away from the suspended job, and then give its next run to a worker that dies at once."""
        story = self._story
        if "wait" not in stage or story.chance(0.3) or not story.suspends(self.job) or not self._move(UNSERVED_QUEUE):
            yield
            return

        yield
        if story.chance(0.5):
            claim = {"worker": {"id": story.key}, "ids": [self.job], "lease_ms": 100, "steps": True, "step_outcomes": True}
            try:
                story.request("POST", "/v1/claim", claim | {"start": story.chance(0.5)}, story.deployment.worker_api)
            except Rejected:
                assert story.job(self.job)["status"] != "queued", "a worker cannot claim the queued job"
        story.until("the lease to expire", lambda: self._move(story.language) or story.job(self.job)["status"] in FINAL_STATUSES)

    def follow_compensation(self) -> None:
        for step in self._undo:
            if self._story.reaches(self.job, "step", name=step["run"]) and self._story.chance(0.3):
                self.cancel()
                self._story.hesitate(0.3)
            self.release(step)

    def check(self) -> None:
        story = self._story
        status = story.finished(self.job)["status"]
        story.finished(self._root)
        if self._is_forced:
            return
        story.excuse_losses(self.job)

        done = {name for name, step in story.steps(self.job).items() if step["status"] == "success"}
        errors = story.events(self.job, "caught")
        if status == "success":
            story.expect(Promise.COMPENSATION, not errors and not self._failing_step, "the saga succeeded despite an error")
            return

        skipped = [step["run"] for step in self._undo if step["run"] not in done]
        cause = str(self._failing_step or "a cancellation")[:100]
        story.expect(Promise.COMPENSATION, not skipped, f"after {cause}, the saga ended as {status} without {skipped}")
        story.expect(Promise.COMPENSATION, self._failing_step or self._is_canceled, "a healthy saga did not succeed")
        story.expect(Promise.COMPENSATION, self._failing_step or status == "canceled", f"a canceled saga ended as {status}")

        if not self._failing_step:
            expected = "canceled"
        elif "wait" in self._failing_step:
            expected = "timeout"
        else:
            expected = "failed"
        classes = {error.get("class") for error in errors}
        story.expect(Promise.COMPENSATION, classes <= {expected}, f"the error's class was {classes} instead of {expected}")

    def _stage(self, type_: str, name: str) -> Json:
        gate = self._story.gate(name)
        stages: dict[str, Json] = {
            "run": {"run": name, "hold": gate},
            "wait": {"wait": name},
            "pause": {"pause": gate},
            "race": {"race": [{"wait": name}, {"sleep": f"{name}-deadline", "ms": DAY_MS}]},
            "child": {"all": name, "jobs": [{"kind": "hold", "queue": self._story.language, "args": {"path": gate}}]},
        }
        return stages[type_] | {"note": name}

    def _move(self, queue: str) -> bool:
        """Returns false if the job cannot be edited, because it is running or has finished."""
        try:
            self._story.request("PATCH", f"/v1/jobs/{self.job}", {"queue": queue})
        except Rejected as rejection:
            if rejection.code not in ("claimed", "canceling", "finished"):
                raise
            return False
        return True

"""Workflows whose steps have undos, which fail or are canceled at a random moment."""

from collections.abc import Iterator
from contextlib import contextmanager, suppress

from runner.messages import Json
from runner.scenario import FINAL_STATUSES
from runner.workflows import DAY_MS

from ..harness.api import Rejected
from ..harness.story import Story
from ..promises import Promise
from .effects import check_no_repeats, check_undos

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


def failing_saga(story: Story) -> None:
    saga = Saga(story, story.random.choice(FAILING_STEPS))
    for stage in saga.stages:
        saga.reach(stage)
        saga.release(stage)
    saga.follow_undos()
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
    saga.follow_undos()
    saga.check()


def nested_sagas(story: Story) -> None:
    """Each saga is the child of the previous one, and the outermost is canceled while the innermost waits."""
    depth = story.random.randint(2, 3)
    stage: Json = {"wait": "approval"}
    for level in range(depth):
        book = {"run": "book", "undo": {"hold": story.gate(f"undo-{level}")}}
        spec = story.spec([book, stage], unique=f"{story.key}-{level}")
        stage = {"all": "child", "jobs": [spec]}
    root = story.submit(spec)

    story.until("the innermost saga to be submitted", lambda: story.find_jobs(unique=f"{story.key}-0"))
    jobs = [story.find_jobs(unique=f"{story.key}-{level}")[0]["id"] for level in range(depth)]
    story.until("the innermost saga to wait", lambda: "approval" in story.steps(jobs[0]))
    story.request("POST", f"/v1/jobs/{root}/cancel", {})

    for level, job in enumerate(jobs):
        has_begun = story.reaches(job, "undo")
        story.excuse_losses(job)
        story.expect(Promise.UNDO, has_begun, f"saga {job} undid nothing")
        story.hesitate(0.3)
        early = [parent for parent in jobs[level + 1 :] if story.events(parent, "undo")]
        story.expect(Promise.UNDO, not early, f"the sagas {early} were undone before their descendant {job}")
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
    saga.follow_undos()
    saga.check()

    # A handler that is between two steps may start the second before its worker hears of the cancellation.
    if is_canceled and not is_released_first and "pause" not in current:
        started = [stage["note"] for stage in later if story.events(saga.job, "step", name=stage["note"])]
        story.expect(Promise.STEP_BOUNDARY, not started, f"{started} started after a cancellation during {current['note']}")


class Saga:
    """Each stage and each undo lasts until the story releases it, so the story knows where the handler is."""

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
        body = [*self.stages, failing_step] if failing_step else self.stages
        spec = story.spec(body)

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
            claim |= {"undo": True, "start": story.chance(0.5)}
            try:
                story.request("POST", "/v1/claim", claim, story.deployment.worker_api)
            except Rejected:
                assert story.job(self.job)["status"] != "queued", "a worker cannot claim the queued job"
        story.until("the lease to expire", lambda: self._move(story.language) or story.job(self.job)["status"] in FINAL_STATUSES)

    def follow_undos(self) -> None:
        story = self._story
        released: set[str] = set()
        for _ in story.polls(f"job {self.job} to end"):
            if story.job(self.job)["status"] in FINAL_STATUSES:
                return
            for name in {event["name"] for event in story.events(self.job, "undo")} - released:
                is_shown = self._is_forced or story.steps(self.job)[name].get("undo") == "pending"
                story.expect(Promise.UNDO, is_shown, f"the running undo of {name} is not shown as pending")
                if story.chance(0.3):
                    self.cancel()
                    story.hesitate(0.3)
                story.open(f"undo-{name}")
                released.add(name)

    def check(self) -> None:
        story = self._story
        status = story.finished(self.job)["status"]
        story.finished(self._root)
        if self._is_forced:
            return
        story.excuse_losses(self.job)

        check_no_repeats(story, self.job)
        check_undos(story, self.job, {stage["note"] for stage in self.stages if "undo" in stage})
        if status == "success":
            story.expect(Promise.UNDO, not self._failing_step, "the saga succeeded despite an error")
        else:
            story.expect(Promise.UNDO, self._failing_step or self._is_canceled, "a healthy saga did not succeed")
            story.expect(Promise.UNDO, self._failing_step or status == "canceled", f"a canceled saga ended as {status}")

    def _stage(self, type_: str, name: str) -> Json:
        gate = self._story.gate(name)
        stages: dict[str, Json] = {
            "run": {"run": name, "hold": gate},
            "wait": {"wait": name},
            "pause": {"pause": gate},
            "race": {"race": [{"wait": name}, {"sleep": f"{name}-deadline", "ms": DAY_MS}]},
            "child": {"all": name, "jobs": [{"kind": "hold", "queue": self._story.language, "args": {"path": gate}}]},
        }
        undo = {"undo": {"hold": self._story.gate(f"undo-{name}")}} if type_ in ("run", "child") else {}
        return stages[type_] | undo | {"note": name}

    def _move(self, queue: str) -> bool:
        """Returns false if the job cannot be edited, because it is running or has finished."""
        try:
            self._story.request("PATCH", f"/v1/jobs/{self.job}", {"queue": queue})
        except Rejected as rejection:
            if rejection.code not in ("claimed", "canceling", "finished"):
                raise
            return False
        return True

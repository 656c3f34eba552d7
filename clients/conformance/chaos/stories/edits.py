"""Workflows whose handler is edited at random, while workers with both versions run them and deploys are rolled back."""

import itertools
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from runner.messages import Json
from runner.scenario import FINAL_STATUSES

from ..harness.api import Rejected
from ..harness.story import Story
from ..promises import Promise
from ..situations import Situation
from .effects import check_no_repeats, check_undos

#: Which code the workers have.
ROLLOUTS = ("old", "mixed", "new")
EDITS = ("insert", "remove", "replace", "swap", "return")
#: One of two versions must work, but a lost attempt still shows the divergence of the attempt before it.
REPAIRS_MAX = 6


class Handler:
    """Two versions of a program. An edit either branches on `changed`, or is the mistake of not doing so."""

    def __init__(self, story: Story, ending: list[Json]) -> None:
        self._story = story
        self._numbers = itertools.count()
        self.waits = [f"wait-{index}" for index in range(story.random.randint(2, 3))]
        self.undoable: set[str] = set()
        #: Pairs of steps that have the same effect under two names.
        self.replacements: list[set[str]] = []
        self.is_marked = story.chance(0.4)

        stages = [[*(self._item() for _ in range(story.random.randint(1, 2))), {"wait": wait}] for wait in self.waits]
        stages.append([self._step(), *ending])
        self.old: list[Json] = [item for stage in stages for item in stage]
        self.new: list[Json] = []

        edited = story.random.sample(range(len(stages)), story.random.randint(1, 2))
        for index, stage in enumerate(stages):
            edit = story.random.choice(EDITS) if index in edited else None
            if edit == "return":
                self.new += self._branch([item for later in stages[index:] for item in later], [])
                break
            self.new += self._edit(edit, stage) if edit else stage

    def program(self) -> list[Json]:
        mixed = {"if": self._story.gate("mixed"), "then": [{"version": 1, "then": self.new, "else": self.old}], "else": self.old}
        return [{"if": self._story.gate("new"), "then": self.new, "else": [mixed]}]

    def roll_out(self, rollout: str) -> None:
        self._story.open(rollout)
        for other in set(ROLLOUTS) - {rollout}:
            Path(self._story.gate(other)).unlink(missing_ok=True)

    def complete_paths(self) -> list[set[str]]:
        """The sets of steps with which some version can succeed."""
        return [*_paths(self.old), *_paths(self.new)]

    def _step(self) -> Json:
        name = f"step-{next(self._numbers)}"
        self.undoable.add(name)
        return {"run": name, "undo": {}}

    def _item(self) -> Json:
        if self._story.chance(0.2):
            return {"parallel": [[self._step(), self._step()], [self._step()]]}
        return {"run": f"plain-{next(self._numbers)}"} if self._story.chance(0.2) else self._step()

    def _edit(self, edit: str, stage: list[Json]) -> list[Json]:
        first, *rest = stage
        if edit == "swap":
            return self._branch(stage, [*rest, first])
        if edit == "remove":
            return [*self._branch([first], []), *rest]

        added = self._step()
        if edit == "insert":
            return [*self._branch([], [added]), *stage]
        # A crash can hide the start of a step without an undo.
        self.replacements += [{added["run"], name} for name in next(_paths([first])) & self.undoable]
        return [*self._branch([first], [added]), *rest]

    def _branch(self, before: list[Json], after: list[Json]) -> list[Json]:
        if self.is_marked or self._story.chance(0.3):
            return [{"changed": f"change-{next(self._numbers)}", "then": after, "else": before}]
        return after


def _paths(program: list[Json]) -> Iterator[set[str]]:
    def choices(item: Json) -> list[set[str]]:
        if "changed" in item:
            return [*_paths(item["then"]), *_paths(item["else"])]
        if "parallel" in item:
            return list(_paths([step for branch in item["parallel"] for step in branch]))
        return [{item["run"]} if "run" in item else set()]

    return (set().union(*choice) for choice in itertools.product(*map(choices, program)))


def edited_workflow(story: Story) -> None:
    """The code changes before each signal, and the job succeeds, fails in its last step or is canceled."""
    ending = story.random.choice(["success", "failure", "cancellation"])
    handler = Handler(story, [{"run": "failing", "fail": "permanent"}] if ending == "failure" else [])
    handler.roll_out(story.random.choice(ROLLOUTS))
    job = story.submit(story.spec(handler.program()))

    canceled_at = story.random.choice(handler.waits) if ending == "cancellation" else None
    for wait in handler.waits:
        story.until("the job to stop running", lambda: story.job(job)["status"] in ("blocked", "delayed", *FINAL_STATUSES))
        handler.roll_out(story.random.choice(ROLLOUTS))
        if wait == canceled_at:
            with suppress(Rejected):  # An edit can have ended the job.
                story.request("POST", f"/v1/jobs/{job}/cancel", {"kill": story.chance(0.5)})
            break
        story.signal(job, wait, None)

    status = _repair(story, job, handler)
    check_no_repeats(story, job)
    check_undos(story, job, handler.undoable)

    started = {event["name"] for event in story.events(job, "step")}
    doubled = [pair for pair in handler.replacements if pair <= started]
    story.expect(Promise.FAITHFUL_REPLAYS, not doubled, f"these steps ran under both of their names: {doubled}")

    done = {name for name, step in story.steps(job).items() if step["type"] == "run" and not name.startswith("changed(")}
    is_complete = status != "success" or done in handler.complete_paths()
    story.expect(Promise.FAITHFUL_REPLAYS, is_complete, f"the job succeeded with {done}, which no version does")
    is_expected = status in ("success", {"failure": "buried", "cancellation": "canceled"}.get(ending))
    story.expect(Promise.FAITHFUL_REPLAYS, is_expected, f"the job ended as {status} instead of in a {ending}")


def _repair(story: Story, job: int, handler: Handler) -> str:
    """Switches between the versions until one can replay the job. If all edits are marked, the new one must."""
    rollouts = itertools.cycle(["new"] if handler.is_marked else story.random.sample(["old", "new"], 2))
    for rollout in itertools.islice(rollouts, REPAIRS_MAX):
        handler.roll_out(rollout)
        if status := _end_or_divergence(story, job):
            return status
        story.deployment.coverage.reach(Situation.DIVERGENCE)
    raise AssertionError(f"job {job} still diverges after {REPAIRS_MAX} rollouts")


def _end_or_divergence(story: Story, job: int) -> str | None:
    """Returns the job's final status, or nothing once a later attempt has diverged. One backoff can take a minute."""
    attempts = story.job(job)["attempts"]
    for _ in story.polls(f"job {job} to end or diverge"):
        view = story.job(job)
        if view["status"] in FINAL_STATUSES:
            return str(view["status"])
        has_tried = view["status"] == "delayed" and view["attempts"] > attempts
        if has_tried and story.api.get(f"/v1/jobs/{job}/steps/summary").get("diverged"):
            break
    return None

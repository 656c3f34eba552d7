"""Random workflows with concurrent branches, which must succeed and deliver all their values."""

import itertools
from collections.abc import Iterator
from contextlib import closing
from typing import Any

from runner.messages import Json
from runner.scenario import FINAL_STATUSES

from ..harness.deployment import EPHEMERAL_QUEUE, PENDING_WORK_MS
from ..harness.story import STREAM_LANGUAGES, Story
from ..promises import Promise
from ..situations import Situation
from .effects import check_no_repeats
from .signals import NAMES, any_signal

HOUR_MS = 3_600_000
#: More steps than one page of a history holds.
LONG_HISTORY_STEPS = 1010


class Program:
    """A tree of instructions, in which each leaf is followed by an emitted value of the same name."""

    def __init__(self, story: Story, types: list[str]) -> None:
        self._story = story
        self._types = types
        self._numbers = itertools.count()
        self.leaves: dict[str, Json] = {}
        self.concurrent_pauses: set[str] = set()
        self.instructions = list(self._sequence(depth=0))

    def names(self, type_: str) -> list[str]:
        return [name for name, leaf in self.leaves.items() if type_ in leaf]

    def _sequence(self, depth: int) -> Iterator[Json]:
        for _ in range(self._story.random.randint(1, 2)):
            if self._story.chance([0.8, 0.2, 0][depth]):
                yield {"parallel": [list(self._sequence(depth + 1)) for _ in range(2)]}
                continue

            type_ = self._story.random.choice(self._types)
            name = f"{type_}-{next(self._numbers)}"
            self.leaves[name] = self._leaf(type_, name) | {"note": name}
            if type_ == "pause" and depth > 0:
                self.concurrent_pauses.add(name)
            yield from (self.leaves[name], {"emit": name})

    def _leaf(self, type_: str, name: str) -> Json:
        story = self._story
        leaves: dict[str, Json] = {
            # Without a `result`, a step returns its lease, which identifies the run that committed it.
            "run": {"run": name},
            "flaky": {"run": name, "fail": "retryable", "unless": story.gate("pause")},
            "constant": {"run": name, "result": name},
            "wait": {"wait": name},
            "sleep": {"sleep": name, "ms": story.random.choice([1, 200, 1300])},
            "pause": {"pause": story.gate("pause")},
            "child": {"all": name, "jobs": [{"kind": "echo", "queue": story.language, "name": story.key, "args": name}]},
            "deleted-child": {"all": name, "jobs": [{"kind": "exec", "queue": EPHEMERAL_QUEUE, "args": {"argv": ["true"]}}]},
        }
        return leaves[type_]


def branches(story: Story) -> None:
    program = Program(story, ["run", "run", "flaky", "wait", "wait", "sleep", "sleep", "pause", "child", "deleted-child"])
    old_values = [{"emit": "old"}] * story.random.choice([0, 2, 3])
    changed_by_deploy = {"if": story.gate("deploy"), "then": [{"emit": "new", "note": "new"}], "else": old_values}
    instructions = [changed_by_deploy, *program.instructions]
    job = story.submit(story.spec(instructions, retries=1000, backoff={"base_ms": 700, "cap_ms": 700}))

    story.reaches(job, "started")
    story.hesitate(3 * PENDING_WORK_MS / 1000)
    story.open("pause")
    if story.chance(0.3):
        story.open("deploy")
    waits = program.names("wait")
    for name in story.random.sample(waits, len(waits)):
        story.signal(job, name, name)
        story.hesitate(story.random.choice([0, 0, 1.5]))

    story.result(job)
    _check_stream(story, job, program)
    _check_steps(story, job, program)

    # A run that has lost its lease can still execute the new code, so only the last run counts.
    last_lease = max((event["lease"] for event in story.events(job, "noted")), default=None)
    if story.language in STREAM_LANGUAGES and story.events(job, "noted", label="new", lease=last_lease):
        story.expect(Promise.COMPLETE_STREAMS, "new" in story.emitted_values(job), f"job {job} lost the value of a deploy")


def any_pace(story: Story) -> None:
    """The same workflow gets the same signals before it starts, whenever it waits in memory, and after each suspension."""
    turns = [f"turn-{turn}" for turn in range(3)]
    program = Program(story, ["constant", "wait", "wait", "child"])
    races = [any_signal(story, turn) for turn in turns]
    signals = {turn: story.random.choice(NAMES) for turn in turns} | {name: name for name in program.names("wait")}

    results: dict[str, Any] = {}
    for pace in ("burst", "in memory", "replayed"):
        job = story.submit(story.spec([{"pause": story.gate(pace)}, *races, *program.instructions]))
        for label, name in signals.items():
            if pace != "burst":
                story.open(pace)
            if pace == "replayed":
                story.suspends(job)
            story.signal(job, name, label)
            if pace != "burst":
                story.reaches(job, "noted", label=label)
        story.open(pace)

        results[pace] = story.result(job)
        _check_stream(story, job, program)

    story.expect(Promise.ORDERED_SIGNALS, results["burst"] == results["in memory"], f"a burst changed the result: {results}")
    is_same = results["replayed"] == results["in memory"]
    story.expect(Promise.TRANSPARENT_SUSPENSION, is_same, f"replays changed the result: {results}")


def crowded_worker(story: Story) -> None:
    """Workflows that wait beside endless work outside steps share one slot with each other and with a plain job."""
    programs = {}
    for _ in range(story.random.randint(2, 4)):
        program = Program(story, ["run", "wait", "sleep"])
        waiting = [*program.instructions, {"run": "ask"}, {"wait": "answer"}]
        instructions: list[Json] = [{"parallel": [waiting, [{"pause": story.gate("pause")}, {"run": "late"}]]}]
        programs[story.submit(story.spec(instructions, queue=story.key))] = program

    with closing(story.deployment.patient_worker(story.language, story.key)):
        for job, program in programs.items():
            for name in program.names("wait"):
                story.signal(job, name, name)
            assert story.reaches(job, "step", name="ask"), f"job {job} ended early"
        story.result(story.submit({"kind": "echo", "queue": story.key, "args": "plain"}))

        story.open("pause")
        for job, program in programs.items():
            story.signal(job, "answer", None)
            story.result(job)
            _check_steps(story, job, program)


def long_history(story: Story) -> None:
    """A worker that has never seen a workflow must read several pages to replay it."""
    steps: list[Json] = [{"run": f"step-{index}"} for index in range(LONG_HISTORY_STEPS)]
    job = story.submit(story.spec([*steps, {"wait": "resume"}, {"run": "last"}], queue=story.key))
    with closing(story.deployment.patient_worker(story.language, story.key)):
        story.suspends(job)

    with closing(story.deployment.patient_worker(story.language, story.key)):
        story.signal(job, "resume", None)
        story.result(job)
        story.until("the handler's last event", lambda: story.events(job, "step", name="last"))

    check_no_repeats(story, job)

    replay = f"/v1/jobs/{job}/replay"
    if story.deployment.client_network.requests(lambda request: request.path == replay and "after" in request.query):
        story.deployment.coverage.reach(Situation.PAGED_HISTORY)


def deadline(story: Story) -> None:
    """A timer or a signal races with a step whose next try is an hour away."""
    rival = {"sleep": "rival", "ms": story.random.randint(100, 2000)} if story.chance(0.5) else {"wait": "rival"}
    step = {"run": "call", "fail": "retryable"}
    program: list[Json] = [{"race": story.random.sample([step, rival], 2)}, {"run": "give-up"}]
    job = story.submit(story.spec(program, retries=100, backoff={"base_ms": HOUR_MS, "cap_ms": HOUR_MS}))

    if "wait" in rival:
        story.reaches(job, "step", name="call")
        story.hesitate(1.5)
        story.signal(job, "rival", None)

    for _ in story.polls("the race to end"):
        has_rival_ended = story.steps(job).get("rival", {}).get("status") == "success"
        view = story.job(job)
        if has_rival_ended:
            delay_ms = view["ready_at"] - view["changed_at"] if view["status"] == "delayed" else 0
            assert delay_ms < HOUR_MS / 4, "the race is decided, but the job waits for the loser's backoff"
        if view["status"] in FINAL_STATUSES:
            break
    story.expect(Promise.INDEPENDENT_BACKOFF, story.result(job)[0]["winner"] == "rival", "the failing step won")


def failed_child(story: Story) -> None:
    """A parent handles its child's failure, and an operator then retries whatever has failed."""
    child_spec = story.spec([{"run": "work", "fail": "permanent", "unless": story.gate("repair")}], unique=story.key)
    parent = story.submit(story.spec([{"all": "child", "jobs": [child_spec], "catch": True}]))
    story.result(parent)
    story.open("repair")

    operator = story.deployment.operator_api
    selection = {"queue": story.language, "filter": f'unique = "{story.key}"'}
    child = story.find_jobs(**selection)[0]["id"]
    assert not operator.get("/v1/failures", **selection)["groups"], "the failure report lists the child"
    retried = story.request("POST", "/v1/jobs/bulk", {"do": "retry", "select": selection | {"state": "failed"}}, operator)
    assert not retried["changed"], "a retry by selection ran the child again"

    story.request("POST", f"/v1/jobs/{child}/retry", {})
    story.result(child)


def _check_stream(story: Story, job: int, program: Program) -> None:
    values = story.emitted_values(job)
    for name in program.leaves:
        # Clients without streams write log lines instead, which the cluster does not count.
        if story.language in STREAM_LANGUAGES or name not in program.concurrent_pauses:
            story.expect(Promise.COMPLETE_STREAMS, name in values, f"the stream of job {job} lacks {name}")


def _check_steps(story: Story, job: int, program: Program) -> None:
    check_no_repeats(story, job)
    if parents := program.names("child"):
        children = story.find_jobs(queue=story.language, name=story.key)
        story.expect(Promise.DURABLE_STEPS, len(children) == len(parents), f"{parents} submitted {len(children)} children")

    for name in program.leaves:
        values = [event["value"] for event in story.events(job, "noted", label=name)]
        story.expect(Promise.DURABLE_STEPS, all(value == values[0] for value in values), f"{name} gave the results {values}")

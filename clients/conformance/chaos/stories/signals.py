"""Workflows that receive numbered signals from one sender, so the order of arrival is known."""

from collections import Counter
from contextlib import suppress

from runner.messages import Json

from ..harness.api import Rejected
from ..harness.story import JOB_DEFAULTS, Story
from ..promises import Promise
from ..situations import Situation

NAMES = ("add", "remove", "checkout")
LONG_CHAIN_JOBS = 3
LIVE_STATUSES = "queued,delayed,blocked,reserved,running,canceling"


def any_signal(story: Story, turn: str, *rivals: Json) -> Json:
    """A race among waits for all names, in a random order."""
    waits = [{"wait": f"{turn}-{name}", "signal": name} for name in story.random.sample(NAMES, len(NAMES))]
    return {"race": [*waits, *rivals], "note": turn}


def cart(story: Story) -> None:
    """Signals compete with each other, with timers, and with the end of the job."""
    turns = story.random.randint(2, 5)
    program: list[Json] = []
    for turn in range(turns):
        timers = [{"sleep": f"idle-{turn}", "ms": story.random.randint(1, 300)}] if story.chance(0.3) else []
        program += [any_signal(story, f"turn-{turn}", *timers), {"run": f"save-{turn}", "hold": story.gate("save")}]
    job = story.submit(story.spec(program))

    names = story.random.choices(NAMES, k=turns + story.random.randint(0, 2))
    backlog = story.random.randrange(len(names))
    acknowledged = []
    for number, name in enumerate(names):
        if story.signal(job, name, number):
            acknowledged.append(number)
        if number >= backlog:
            story.open("save")
            story.hesitate(story.random.choice([0.1, 0.1, 1.5]))

    received = [race["value"] for race in story.result(job)[::2] if race["value"] is not None]
    story.expect(Promise.ORDERED_SIGNALS, received == acknowledged[: len(received)], f"received {received} of {acknowledged}")

    unread = Counter(names[number] for number in acknowledged if number not in received)
    shown = {entry["name"]: entry["count"] for entry in story.api.get(f"/v1/jobs/{job}/steps/summary").get("signals", [])}
    story.expect(Promise.NO_LOST_SIGNALS, shown == unread, f"the job shows {shown} as unread, instead of {dict(unread)}")


def renamed_wait(story: Story) -> None:
    """A deploy renames the waits at which a workflow is suspended, and its owner accepts the new code."""
    versions = {"then": [any_signal(story, "new")], "else": [any_signal(story, "old")]}
    job = story.submit(story.spec([{"if": story.gate("deploy"), **versions}]))
    story.suspends(job)
    story.open("deploy")

    # Further signals let the job finish even if each old wait swallows one.
    for number in range(len(NAMES) + 1):
        story.signal(job, story.random.choice(NAMES), number)
        story.hesitate(0.2)

    def accept_code() -> object:
        with suppress(Rejected):
            return story.request("POST", f"/v1/jobs/{job}/retry", {"accept_code": True})
        return None

    story.until("the job to diverge", accept_code)
    received = story.result(job)[0][0]["value"]
    story.expect(Promise.ORDERED_SIGNALS, received == 0, f"after a deploy, the first signal to be received was {received}")


def batcher(story: Story) -> None:
    """Every signal comes with a spec, and each job takes a few signals and ends."""
    more = [
        {"wait": f"item-{index}", "signal": "item", "timeout_ms": story.random.randint(1, 300), "catch": True}
        for index in range(story.random.randint(1, 3))
    ]
    flush = {"run": "flush", "hold": story.gate("flush"), "result": "flushed"}
    spec = story.spec([{"wait": "item"}, *more, flush], grace_s=1)

    results: dict[int, list[object]] = {}

    def collect_and_delete(**query: object) -> None:
        """Like retention, this must not affect the signals that a job has handed over."""
        for job in story.find_jobs(queue=story.language, filter=f'unique = "{story.key}"', **query):
            results[job["id"]] = story.result(job["id"])
            story.request("DELETE", f"/v1/jobs/{job['id']}")

    sent = list(range(story.random.randint(4, 9)))
    backlog = story.random.choice(sent)
    for number in sent:
        story.jobs.add(story.call("signal_unique", unique=story.key, name="item", value=number, job=spec)["job"])
        if number >= backlog:
            story.open("flush")
            story.hesitate(0.2)
            collect_and_delete(status="success")

    story.until("the last batch to end", lambda: not story.find_jobs(unique=story.key, status=LIVE_STATUSES))
    collect_and_delete()
    received = [value for job in sorted(results) for value in results[job] if isinstance(value, int)]
    story.expect(Promise.NO_LOST_SIGNALS, sorted(received) == sent, f"the batches received {received} of {sent}")
    story.expect(Promise.ORDERED_SIGNALS, sorted(received) == received, f"the batches received {received}")


def failed_recipient(story: Story) -> None:
    """A signal with a spec finds a failed job under its key."""
    policy = story.random.choice(["keep", "retry_failed"])
    spec = story.spec([{"run": "connect", "fail": "permanent", "unless": story.gate("repair")}, {"wait": "message"}])
    failed = story.submit(spec | {"unique": story.key})
    story.finished(failed)
    story.open("repair")

    signal = {"unique": story.key, "name": "message", "value": "hello", "job": JOB_DEFAULTS | spec | {"on_conflict": policy}}
    recipient = story.request("POST", "/v1/signals", signal)
    story.jobs.add(recipient["id"])
    if policy == "keep":
        story.expect(Promise.NO_LOST_SIGNALS, recipient.get("state") == "failed", "the sender did not learn of the failure")
        story.request("POST", f"/v1/jobs/{failed}/retry", {})

    story.expect(Promise.NO_LOST_SIGNALS, story.result(recipient["id"])[1] == "hello", "the recipient got another value")


def entity(story: Story) -> None:
    """A workflow continues as a new job after every few signals, while its callers know only the first job and the key."""
    turns = [f"turn-{turn}" for turn in range(story.random.randint(3, 6))]
    program: list[Json] = [{"run": "last", "result": "done"}]
    for turn in reversed(turns):
        rest = [{"continue": program}] if turn == turns[0] or story.chance(0.5) else program
        program = [any_signal(story, turn), {"emit": turn}, *rest]
    first = story.submit(story.spec(program, unique=story.key))
    dependent = story.submit(story.spec([{"inputs": True}], depends=[[first, []]]))

    for number in range(len(turns)):
        signal = {"name": story.random.choice(NAMES), "value": number}
        if story.chance(0.5):
            story.call("signal", job=first, **signal)
        else:
            story.call("signal_unique", unique=story.key, **signal)
        story.hesitate(story.random.choice([0, 0.3]))

    chain = [first]
    while (result := story.result(chain[-1])) is None:
        chain.append(story.job(chain[-1])["continued_as"])
        story.jobs.add(chain[-1])
    if len(chain) >= LONG_CHAIN_JOBS:
        story.deployment.coverage.reach(Situation.LONG_CHAIN)

    def values_of(turn: str) -> set[int]:
        return {event["value"]["value"] for job in chain for event in story.events(job, "noted", label=turn)}

    story.until("the handlers' events", lambda: all(map(values_of, turns)))
    received = [value for turn in turns for value in values_of(turn)]
    story.expect(Promise.CONTINUATIONS, received == list(range(len(turns))), f"the jobs received {received}")

    awaited = story.call("wait", job=first, timeout_ms=120_000)["result"]
    story.expect(Promise.CONTINUATIONS, awaited == result, f"a caller got {awaited} instead of {result}")
    story.expect(Promise.CONTINUATIONS, story.result(dependent) == [[result]], "a dependent got another result")
    values = story.emitted_values(first)
    story.expect(Promise.CONTINUATIONS, list(dict.fromkeys(values)) == turns, f"a reader got {values}")

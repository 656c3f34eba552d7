"""Times features of the Python client, checks the work, and prints the seconds and the units by feature; see ../features.

python feature_application.py PART SERVER SIZE
"""

from __future__ import annotations

import contextlib
import dataclasses
import json
import sys
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import raftq
from raftq.testing import check_replays

THREADS = 8
ROWS_PER_JOB = 2
WAIT_SECONDS = 300

PART, SERVER = sys.argv[1:3]
SIZE = int(sys.argv[3])

SUSPENDED = "wait_reasons.code = signal"
#: The feature that checks the waiting workflows, the feature that ends them, their style, their number and their steps.
WAITING_CASES = [
    ("Check the replay of steps", "Replay steps", "plain", 1, SIZE),
    ("", "Replay steps with undos", "undo", 1, SIZE),
    ("", "Replay steps with a false `changed` each", "edited", 1, SIZE),
    ("", "Undo steps", "undo", 1, SIZE),
    ("Check the replays of workflows", "Resume workflows", "plain", SIZE, 1),
    ("", "Undo workflows", "undo", SIZE, 1),
]

client = raftq.Client(SERVER, timeout=WAIT_SECONDS)
samples: dict[str, tuple[float, int]] = {}
effects: list[int] = []
undone: list[int] = []
is_deployed = False


@dataclasses.dataclass
class Row:
    id: int
    name: str
    price: float


@client.task("echo", queue="python")
def echo(rows: list[dict[str, Any]]) -> list[dict[str, Any]]:
    return rows


@client.task("typed-echo", queue="python")
def typed_echo(rows: list[Row]) -> list[Row]:
    return rows


@client.task("number", queue="python")
def number(value: int) -> int:
    return value


@client.task("order", queue="python")
def order(style: str, steps: int, waits: bool) -> None:
    task = raftq.current_task()
    for index in range(steps):
        if style == "changed":
            expect(task.changed(f"change-{index}"), True)
            effects.append(index)
        elif style == "undo":
            task.step(f"step-{index}", effects.append, index, undo=undone.append)
        else:
            if style == "edited" and is_deployed:
                expect(task.changed(f"change-{index}"), False)
            task.step(f"step-{index}", effects.append, index)
    if waits:
        task.wait_for("approval")


def expect(actual: object, expected: object) -> None:
    if actual != expected:
        raise ValueError(f"expected {expected!r:.200}, but found {actual!r:.200}")


@contextlib.contextmanager
def timed(feature: str, units: int = SIZE) -> Iterator[None]:
    started = time.perf_counter()
    yield
    samples[feature] = (time.perf_counter() - started, units)


@contextlib.contextmanager
def running_worker() -> Iterator[None]:
    """Runs a new worker, which has cached no history. A first job keeps its start out of the measurements."""
    with client.worker("python", client.functions.kinds, THREADS) as worker, ThreadPoolExecutor(1) as pool:
        running = pool.submit(worker.run, client.functions.run_in_thread)
        try:
            number.delay(0).get(WAIT_SECONDS)
            yield
        finally:
            worker.stop()
        running.result()


def wait_until(is_reached: Callable[[], bool]) -> None:
    deadline = time.monotonic() + WAIT_SECONDS
    while not is_reached():
        if time.monotonic() > deadline:
            raise TimeoutError("the workflows have not reached their waits")
        time.sleep(0.05)


def measure_submissions() -> None:
    def submit(feature: str, is_keyed: bool) -> set[int]:
        grouped = number.using(groups=["python"])
        with timed(feature):
            specs = [(grouped.using(unique=f"python-{value}") if is_keyed else grouped).spec(value) for value in range(SIZE)]
            ids = {job.id for job in client.submit_all(specs, once=is_keyed)}
        expect(len(ids), SIZE)
        return ids

    rows = [Row(index, f"item {index}", index / 4) for index in range(SIZE * ROWS_PER_JOB)]
    dictionaries = [dataclasses.asdict(row) for row in rows]
    with running_worker():
        # The first call of a function also analyzes its annotations.
        echo.delay(dictionaries[:1]).get(WAIT_SECONDS)
        typed_echo.delay(rows[:1]).get(WAIT_SECONDS)
        with timed("Send rows", len(rows)):
            returned_dictionaries = echo.delay(dictionaries).get(WAIT_SECONDS)
        with timed("Send typed rows", len(rows)):
            returned_rows = typed_echo.delay(rows).get(WAIT_SECONDS)
    expect(returned_dictionaries, dictionaries)
    expect(returned_rows, rows)

    submit("Submit", False)
    first = submit("Submit with keys", True)
    expect(submit("Submit with keys again", True), first)
    client.start_batch("python")
    expect(submit("Submit with keys to a new batch", True), first)


def measure_reads() -> None:
    selections = {"List": {}, "List by state": {"state": "succeeded"}, "List by parameter": {"filter": "params.row >= 0"}}
    client.count(group="sweep")
    for feature, selection in selections.items():
        with timed(feature):
            expect(len(list(client.jobs(group="sweep", **selection))), SIZE)
    with timed("Count by state"):
        expect(client.count(group="sweep", state="succeeded"), SIZE)
    with timed("Read a group's results"):
        expect(client.group("sweep").results(), [{"loss": 0.5}] * SIZE)


def measure_actions() -> None:
    with timed("Unhold"):
        client.unhold(queue="Python-held")
    with timed("Retry"):
        client.retry(queue="Python-failed")
    with timed("Accept new code"):
        client.retry(queue="Python-diverged", accept_code=True)
    for queue in ("held", "failed", "diverged"):
        expect(client.count(queue=f"Python-{queue}", state="waiting", filter="diverged = false"), SIZE)

    jobs = list(client.jobs(queue="Python-held"))
    client.request("POST", "/v1/jobs/bulk", {"do": "cancel", "select": {"ids": [job.id for job in jobs]}})
    with timed("Rerun"):
        client.rerun_all(jobs)
    expect(client.count(queue="Python-held", state="waiting"), SIZE)


def start_waiting() -> list[list[raftq.Job]]:
    """Returns the workflows of each case, once all of them have run their steps and have suspended."""
    effects.clear()
    cases = [
        client.submit_all(order.using(groups=[f"python-{index}"]).spec(style, steps, True) for _ in range(count))
        for index, (_, _, style, count, steps) in enumerate(WAITING_CASES)
    ]
    with running_worker():
        wait_until(lambda: client.count(queue="python", state="waiting", filter=SUSPENDED) == sum(map(len, cases)))
    expect(len(effects), SIZE * len(cases))
    return cases


def finish(feature: str, group: str, jobs: list[raftq.Job], end: Callable[[raftq.Job], object]) -> str:
    """Times the calls that end the waits, and a new worker until the group has settled. Returns the group's outcome."""
    with running_worker(), ThreadPoolExecutor(THREADS) as pool, timed(feature):
        list(pool.map(end, jobs))
        while not (progress := client.request("GET", f"/v1/groups/{group}", wait_ms=5000))["settled"]:
            pass
    return str(progress["outcome"])


def measure_workflows() -> None:
    global is_deployed

    with running_worker():
        order.delay("plain", 1, False).get(WAIT_SECONDS)
        for feature, style in {"Run steps": "plain", "Run steps with undos": "undo", "Call `changed`": "changed"}.items():
            effects.clear()
            with timed(feature):
                order.delay(style, SIZE, False).get(WAIT_SECONDS)
            expect(effects, list(range(SIZE)))

    cases = start_waiting()
    is_deployed = True
    for index, (check, feature, _, count, steps) in enumerate(WAITING_CASES):
        group = f"python-{index}"
        jobs = cases[index]
        if check:
            with timed(check):
                expect(check_replays(client, group=group), count)

        effects.clear()
        undone.clear()
        if feature.startswith("Undo"):
            expect(finish(feature, group, jobs, raftq.Job.cancel), "canceled")
            expect(undone, list(reversed(range(steps))) * count)
        else:
            expect(finish(feature, group, jobs, lambda job: job.send_signal("approval")), "success")
            expect(undone, [])
        expect(effects, [])


PARTS = {"submissions": measure_submissions, "reads": measure_reads, "actions": measure_actions, "workflows": measure_workflows}

if __name__ == "__main__":
    with client:
        PARTS[PART]()
    print(json.dumps(samples))

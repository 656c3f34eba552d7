"""Neither the length of a list nor its division into requests changes what it means."""

import random
from concurrent.futures import ThreadPoolExecutor

import pytest

from chaos.harness.terminal import finish
from chaos.promises import Promise

REQUEST_JOBS = 1000


def jobs(terminal, count, **fields):
    return [{"kind": "echo", "queue": terminal.name, **fields}] * count


def submit(terminal, specs):
    return [job for part in split(specs, REQUEST_JOBS) for job in terminal.api.submit(part)]


def split(items, size):
    return [items[start : start + size] for start in range(0, len(items), size)]


def missed_by_last_callback(terminal, lists, part_size):
    """Runs a script for each list, which submits the list in parts and then a callback."""
    terminal.start_over()
    for numbers in lists:
        terminal.run("group", "new-batch", terminal.name)
        for part in split(numbers, part_size):
            terminal.submit_list([{"kind": "echo", "queue": terminal.name, "args": number} for number in part], "--once")
        (callback,) = submit(terminal, jobs(terminal, 1, depends=[[f"group:{terminal.name}", ["success"]]]))
        terminal.echo_queued_jobs()

    results = terminal.inputs(str(callback))
    assert len(results) == len(set(results)), terminal.take_transcript()
    return len(set(map(str, lists[-1])) - set(results))


def test_growing_list_in_any_parts_reaches_callback(terminal, verdict, seed, repetitions):
    choices = random.Random(seed)
    # The CLI itself splits the long list.
    for length in [*choices.choices(range(2, 5), k=2 * repetitions), choices.randint(1100, 1300)]:
        old = list(range(length))
        position = length - choices.randint(0, 2)
        new = [*old[:position], length, *old[position:]]

        # A list without a past is not affected by its parts.
        if length < REQUEST_JOBS:
            missed = missed_by_last_callback(terminal, [new], choices.randint(1, length))
            verdict.compare(Promise.COMPLETE_CALLBACKS, {"expected": 0, "missed": missed}, terminal.take_transcript())

        sizes = {len(new), 1, choices.randint(1, length)} if length < REQUEST_JOBS else {len(new)}
        outcomes = {
            f"missed of {len(new)} in parts of {size}": missed_by_last_callback(terminal, [old, new], size) for size in sizes
        }
        verdict.compare(Promise.ANY_SPLIT, {"expected": 0, **outcomes}, terminal.take_transcript())


def cancel_group(terminal, size):
    return cancel_with_follow_ups(terminal, size, lambda ids: ["--group", terminal.name])


def cancel_ids(terminal, size):
    return cancel_with_follow_ups(terminal, size, lambda ids: map(str, ids))


def cancel_with_follow_ups(terminal, size, select):
    """Each job has a follow-up that accepts any outcome, and a worker is waiting for those."""
    group = {"groups": [terminal.name]}
    firsts = submit(terminal, jobs(terminal, size // 2, queue="unserved", **group))
    follow_ups = submit(
        terminal, [jobs(terminal, 1, depends=[[job, ["success", "error", "canceled"]]], **group)[0] for job in firsts]
    )

    with ThreadPoolExecutor() as pool:
        claim = pool.submit(terminal.worker_api.call, "POST", "/v1/claim", terminal.claim(10, wait_ms=30_000))
        terminal.run("cancel", *select(firsts + follow_ups), "--yes", exit_codes=(0, 1))
        (unrelated,) = submit(terminal, jobs(terminal, 1))
    return f"{sum(grant['job']['id'] != unrelated for grant in claim.result()['jobs'])} selected jobs started"


def halt_batch(terminal, size):
    submit(terminal, jobs(terminal, size, groups=[terminal.name], max_fails=1))
    return f"{len(finish_first_and_claim(terminal, outcome='failure', fail_reason='error'))} jobs started after the failure"


def release_dependents(terminal, size):
    (first,) = submit(terminal, jobs(terminal, 1))
    depends = [[first, ["success"]]]
    *_, urgent = submit(terminal, jobs(terminal, size, depends=depends) + jobs(terminal, 1, depends=depends, priority=-1))

    grants = finish_first_and_claim(terminal, outcome="success")
    return "another job overtook the urgent one" if grants and grants[0]["job"]["id"] != urgent else "no job overtook"


def finish_first_and_claim(terminal, **outcome):
    (grant,) = terminal.worker_api.call("POST", "/v1/claim", terminal.claim(1))["jobs"]
    body = {"items": [finish(grant, **outcome)], "claim": terminal.claim(10)}
    return terminal.worker_api.call("POST", "/v1/leases", body)["jobs"]


# The large sizes exceed what one request or one log entry can change.
@pytest.mark.parametrize(
    ("change", "large"), [(cancel_group, 2000), (cancel_ids, 2000), (halt_batch, 7000), (release_dependents, 10_000)]
)
def test_change_of_any_size_starts_same_jobs(terminal, verdict, seed, change, large):
    choices = random.Random(seed)
    outcomes = {}
    for size in (choices.randint(20, 100), large + choices.randrange(500)):
        terminal.start_over()
        outcomes[f"{change.__name__} with {size} jobs"] = change(terminal, size)

    verdict.compare(Promise.ANY_SIZE, outcomes, terminal.take_transcript())

"""A key names the same work whoever submits it, and that work stays for as long as a submitter relies on it."""

import json

import pytest

from chaos.harness.terminal import finish
from chaos.promises import Promise

ROUNDS = 8
REFERENCES = ("human", "mouse", "rat")


def submit_table(terminal, group, rows, *options, in_job=None):
    """`rows` maps each key to a value. The queue has no worker, so the test runs the jobs itself."""
    table = "\n".join(["key,value", *(f"{key},{value}" for key, value in rows.items())])
    flags = ["--group", group, "--queue", terminal.name, "--key", "key", "--table", "-", *options]
    return [int(job) for job in terminal.run("submit", *flags, "--", "true", stdin=table, in_job=in_job).split()]


def claim(terminal):
    return terminal.worker_api.call("POST", "/v1/claim", terminal.claim(100))["jobs"]


def succeed(terminal, grants):
    terminal.worker_api.call("POST", "/v1/leases", {"items": [finish(grant, outcome="success") for grant in grants]})


def submit_merge(terminal, group):
    flags = ["--group", f"{terminal.name}.merge", "--key", "merge", "--depends", f"group:{group}:succeeded"]
    terminal.run("submit", *flags, "--queue", terminal.name, "--", "true")


def fan_out(terminal, samples, group, *options):
    """Runs the new samples, each of which submits an array of two jobs."""
    submit_table(terminal, terminal.name, samples, "--prune")
    for grant in claim(terminal):
        sample = grant["job"]["id"]
        flags = ["--group", group, "--queue", terminal.name, "--array", "1-2", *options]
        terminal.run("submit", *flags, "--", "echo", str(sample), in_job=sample)
        succeed(terminal, [grant])


def keys_in(terminal, group):
    terminal.echo_queued_jobs()
    lines = terminal.run("results", "--params", "--group", group).splitlines()
    return sorted(json.loads(line)["params"]["key"] for line in lines)


@pytest.mark.parametrize("suffix", ["", ".references"], ids=["own group", "other group"])
def test_reference_runs_once_and_leaves_with_its_last_sample(lifetime, verdict, repetitions, suffix):
    user = lifetime.user
    choices = lifetime.choices
    group = user.name + suffix
    samples = dict.fromkeys("abc", REFERENCES[0])

    for round_number in range(ROUNDS * repetitions):
        ids = submit_table(user, user.name, samples, "--prune")
        needs = dict(zip(ids, samples.values(), strict=True))
        for grant in claim(user):
            sample = grant["job"]["id"]
            submit_table(user, group, {needs[sample]: choices.choice(["v1", "v1", "v2"])}, in_job=sample)
            succeed(user, [grant])

        present = [key for key in keys_in(user, group) if key in REFERENCES]
        outcomes = {"expected": sorted(set(samples.values())), "present": present}
        verdict.compare(Promise.CONVERGENT_TABLES, outcomes, user.take_transcript())

        del samples[choices.choice(list(samples))]
        samples |= {name: choices.choice(REFERENCES) for name in choices.sample("abcd", 2)}
        if round_number % ROUNDS == 1:
            lifetime.age()
            submit_table(lifetime.colleague, group, {REFERENCES[0]: "other"})


def test_row_submitted_by_hand_and_by_a_job_runs_once_and_stays(terminal):
    group = f"{terminal.name}.references"
    [sample] = submit_table(terminal, terminal.name, {"a": 1})
    grants = claim(terminal)
    by_job = submit_table(terminal, group, dict.fromkeys(REFERENCES, 1), in_job=sample)
    succeed(terminal, grants)
    terminal.echo_queued_jobs()

    by_hand = submit_table(terminal, group, dict.fromkeys(REFERENCES, 1))
    submit_table(terminal, terminal.name, {"a": 2})

    assert by_hand == by_job
    assert keys_in(terminal, group) == list(REFERENCES)


def test_successor_of_the_only_owner_repeats_a_row_that_was_also_submitted_by_hand(terminal):
    group = f"{terminal.name}.parts"
    parts = submit_table(terminal, group, {"part": 1})

    for version in (1, 2):
        [sample] = submit_table(terminal, terminal.name, {"a": version})
        grants = claim(terminal)
        parts += submit_table(terminal, group, {"part": 1}, in_job=sample)
        succeed(terminal, grants)

    assert parts[1] == parts[0]
    assert parts[2] != parts[0]


def test_prune_in_own_group_keeps_the_rows_of_other_submitters(terminal):
    samples = {"a": 1, "b": 1}
    ids = submit_table(terminal, terminal.name, samples, "--prune")
    grants = claim(terminal)

    for name, sample in zip(samples, ids, strict=True):
        submit_table(terminal, terminal.name, {f"{name}1": 1}, "--prune", in_job=sample)
    succeed(terminal, grants)
    submit_table(terminal, terminal.name, samples, "--prune")

    assert keys_in(terminal, terminal.name) == ["a", "a1", "b", "b1"]


def test_merge_receives_the_arrays_of_kept_and_new_samples(lifetime, verdict, repetitions):
    user = lifetime.user
    choices = lifetime.choices
    group = f"{user.name}.parts"
    samples = dict.fromkeys("abc", 0)

    for round_number in range(ROUNDS // 2 * repetitions):
        fan_out(user, samples, group)
        submit_merge(user, group)
        user.echo_queued_jobs()

        outcomes = {"expected": 2 * len(samples), "merged": len(user.results("--group", group))}
        verdict.compare(Promise.CONVERGENT_PIPELINES, outcomes, user.take_transcript())

        # The CLI rejects a table that would prune every key.
        if len(samples) > 1:
            del samples[choices.choice(list(samples))]
        samples[choices.choice("abcdefgh")] = round_number + 1
        if round_number % ROUNDS == 1:
            lifetime.age()


def test_plan_counts_the_jobs_that_leave_with_a_sample(terminal):
    fan_out(terminal, {"a": 1}, f"{terminal.name}.parts")
    terminal.worker_api.call("POST", "/v1/claim", terminal.claim(1))

    submit_table(terminal, terminal.name, {"a": 2})

    assert "discarding 2 jobs that the replaced or removed jobs have submitted (1 running)" in terminal.last_notes

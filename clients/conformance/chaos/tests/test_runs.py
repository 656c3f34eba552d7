"""A schedule's history, its failure hook, its overlap policy and its backfills agree on the outcome of each run."""

import json
import random
import re
import shlex
from contextlib import closing
from functools import partial

import pytest

from chaos.harness.terminal import Terminal, finish
from chaos.promises import Promise
from runner.polling import until

DAY_MS = 86_400_000
#: What happens in a night, and the resulting state of its run.
NIGHTS = {"good": "succeeded", "empty": "succeeded", "bad": "failed", "crashed": "failed", "canceled": "canceled", "missed": None}


def claim(terminal, kind):
    return terminal.worker_api.call("POST", "/v1/claim", terminal.claim(100, kinds=[kind]))["jobs"]


def end(terminal, grants, outcome="success", **fields):
    items = [finish(grant, outcome=outcome, exit_code=int(outcome == "failure"), **fields) for grant in grants]
    terminal.worker_api.call("POST", "/v1/leases", {"items": items})


def member(terminal, **fields):
    return {"queue": terminal.name, "kind": "member", "args": 0, "groups": [terminal.name], **fields}


def add_schedule(node, terminal, *options):
    node.administer("schedule", "add", terminal.name, "--queue", terminal.name, "--kind", "run", "--args", "0", *options)
    # These tests claim several backfilled runs at once.
    node.administer("limit", "set", f"schedule.{terminal.name}", "100")


def schedule(node, terminal, command, *options):
    return json.loads(node.administer("--json", "schedule", command, terminal.name, *options))


def backfill(node, terminal, first, last, *options):
    days = ["--from", f"1970-01-{first + 1:02}T00:00:00Z", "--to", f"1970-01-{last + 1:02}T00:00:00Z"]
    return [run["slot_at"] // DAY_MS for run in schedule(node, terminal, "backfill", *days, *options)["runs"]]


def play_night(node, terminal, night):
    runs = claim(terminal, "run")
    if night == "crashed":
        end(terminal, runs, "failure")
        return

    end(terminal, runs, jobs=[member(terminal)] * (0 if night == "empty" else 3))
    if night == "canceled":
        node.administer("cancel", "--queue", terminal.name, "--state", "waiting", "--yes")
    elif members := claim(terminal, "member"):
        end(terminal, members[1:], "failure" if night == "bad" else "success")
        end(terminal, members[:1])


def test_runs_have_one_outcome_through_repairs_and_deletion(node, terminal, verdict, seed):
    nights = dict(enumerate(random.Random(seed).sample(list(NIGHTS), len(NIGHTS)), 1))
    states = {day: NIGHTS[night] for day, night in nights.items() if night != "missed"}
    reports = terminal.directory / "reports"
    reports.touch()
    hook = f'echo "$RAFTQ_FAILED_JOB: $RAFTQ_FAILED_REASON" >>{shlex.quote(str(reports))}'
    add_schedule(node, terminal, "--cron", "@daily", "--paused", "--on-failure-run", hook)

    def check(moment):
        shown = {run["slot_at"] // DAY_MS: run["state"] for run in schedule(node, terminal, "show")["runs"]}
        missing = backfill(node, terminal, 1, len(nights), "--missing", "--dry-run")
        expected = (states, [day for day in nights if states.get(day) != "succeeded"])
        verdict.compare(Promise.RUN_OUTCOMES, {"expected": expected, moment: (shown, missing)}, str(nights))

    for day in states:
        backfill(node, terminal, day, day)
        play_night(node, terminal, nights[day])
    check("after the nights")
    until("a report for the bad night", lambda: "in the run of" in reports.read_text())

    days = {night: day for day, night in nights.items()}
    node.administer("retry", "--group", terminal.name, "--state", "failed", "--yes")
    end(terminal, claim(terminal, "member"))
    states[days["bad"]] = "succeeded"
    check("after the repair")

    node.administer("delete", "--queue", terminal.name, "--state", "succeeded,failed,canceled", "--yes")
    check("after the deletion")

    backfill(node, terminal, 1, len(nights), "--missing")
    end(terminal, claim(terminal, "run"))
    states = dict.fromkeys(nights, "succeeded")
    check("after the backfill")

    reported = [line.split()[-1] for line in reports.read_text().splitlines() if "in the run of" in line]
    assert reported == [f"1970-01-{days['bad'] + 1:02}T00:00:00Z"]
    assert re.search(r"^(\d+): job \1 failed in the run of", reports.read_text(), re.MULTILINE)


def test_postponed_run_keeps_its_slot_and_reports_reused_jobs(node, terminal):
    add_schedule(node, terminal, "--cron", "@daily", "--paused")
    for day in (1, 2):
        backfill(node, terminal, day, day)
        node.administer("edit", "--queue", terminal.name, "--state", "waiting", "--delay", "1ms", "--yes")
        runs = until("the postponed run", lambda: claim(terminal, "run"))
        assert runs[0]["job"]["scheduled_at"] == day * DAY_MS
        end(terminal, runs, jobs=[member(terminal, unique=terminal.name)])

    assert [run["reused"] for run in schedule(node, terminal, "show")["runs"]] == [False, True]


def test_keyed_rows_replace_only_the_rows_of_their_own_night(node, terminal, verdict):
    add_schedule(node, terminal, "--cron", "@daily", "--paused")
    table = ["--group", terminal.name, "--queue", terminal.name, "--key", "sample", "--prune", "--table", "-", "--", "true"]
    states = {}
    for day, state, summary in [(1, "failed", "1 new"), (2, "succeeded", "1 new"), (1, "succeeded", "1 replaced")]:
        backfill(node, terminal, day, day)
        runs = claim(terminal, "run")
        terminal.run("submit", *table, stdin=f"sample,file\na,{state}{day}\n", in_job=runs[0]["job"]["id"])
        end(terminal, runs)
        end(terminal, claim(terminal, "exec"), "failure" if state == "failed" else "success")

        states[day] = state
        shown = {run["slot_at"] // DAY_MS: run["state"] for run in schedule(node, terminal, "show")["runs"]}
        verdict.compare(Promise.RUN_OUTCOMES, {"expected": states, "shown": shown}, terminal.take_transcript())
        assert summary in terminal.last_notes
    assert {job["index"] for job in terminal.api.pages("/v1/jobs", "jobs", group=terminal.name, fields="id,index")} == {1}


def test_keyed_work_below_a_run_belongs_to_its_own_night(node, terminal, verdict):
    add_schedule(node, terminal, "--cron", "@daily", "--paused")
    backfill(node, terminal, 1, 2)
    senders = claim(terminal, "run")
    for kind in ("stage", "load"):
        job = ["--group", f"{terminal.name}.{kind}", "--queue", terminal.name, "--key", kind, "--kind", kind, "--args", "0"]
        for sender in senders:
            terminal.run("submit", *job, in_job=sender["job"]["id"])
        end(terminal, senders)
        senders = claim(terminal, kind)

    end(terminal, senders[:1], "failure")
    end(terminal, senders[1:])

    shown = sorted(run["state"] for run in schedule(node, terminal, "show")["runs"])
    verdict.compare(Promise.RUN_OUTCOMES, {"expected": ["failed", "succeeded"], "shown": shown}, terminal.take_transcript())


def test_backfill_of_successful_night_says_that_it_keeps_named_work(node, terminal, tmp_path):
    add_schedule(node, terminal, "--cron", "@daily", "--paused")
    backfill(node, terminal, 1, 1)
    end(terminal, claim(terminal, "run"))

    with closing(Terminal(node, tmp_path, node.admin_token_file)) as admin:
        admin.run("schedule", "backfill", terminal.name, "--from", "1970-01-02T00:00:00Z", "--to", "1970-01-03T00:00:00Z")

    assert "this repeats 1 run that did not fail; unchanged jobs with --key or --once are kept" in admin.last_notes


@pytest.mark.parametrize("identity", [["--once"], ["--unique", "publish"]], ids=["replaced", "kept"])
def test_backfill_of_failed_night_runs_its_callback_once(node, terminal, verdict, seed, identity):
    add_schedule(node, terminal, "--cron", "@daily", "--paused")
    submit = ["submit", "--group", terminal.name, "--queue", terminal.name]
    callback = [
        *identity,
        "--depends",
        f"group:{terminal.name}:success",
        "--kind",
        "publish",
        "--args",
        json.dumps(terminal.name),
    ]
    choices = random.Random(seed)
    table = [choices.choice(["--once", "--key=id"]), "--table", "-", "--", "true"]

    published = []
    for outcome in [*["failure"] * choices.randint(1, 2), "success"]:
        backfill(node, terminal, 1, 1, "--missing")
        runs = claim(terminal, "run")

        # Everything that can run does so before the script's next command.
        for options in (table, callback):
            terminal.run(*submit, *options, stdin="id\na\nb\n", in_job=runs[0]["job"]["id"])
            for grant in claim(terminal, "exec"):
                end(terminal, [grant], outcome)
            for grant in claim(terminal, "publish"):
                published.append(outcome)
                end(terminal, [grant])
        end(terminal, runs)

    [run] = schedule(node, terminal, "show")["runs"]
    observed = (published, claim(terminal, "publish"), run["state"], run["reused"])
    outcomes = {"expected": (["success"], [], "succeeded", False), "observed": observed}
    verdict.compare(Promise.RUN_OUTCOMES, outcomes, terminal.take_transcript())


def run_table(terminal, rows, *options, group=None, **settings):
    table = ["--group", group or terminal.name, "--queue", terminal.name, "--key=id", *options, "--table", "-", "--", "true"]
    terminal.run("submit", *table, stdin="\n".join(["id", *rows]), **settings)


def submit_publisher(terminal, identity, group=None, in_job=None, *, prunes=False):
    job = ["--group", f"{terminal.name}.publish", "--queue", terminal.name, "--kind", "publish", *["--prune"] * prunes]
    options = ["--args", json.dumps(terminal.name), identity, f"--depends=group:{group or terminal.name}:success"]
    return int(terminal.run("submit", *job, *options, in_job=in_job))


def publish(terminal):
    callbacks = claim(terminal, "publish")
    if callbacks:
        end(terminal, callbacks)
    return [grant["job"]["id"] for grant in callbacks]


def work(terminal, outcome="success"):
    """Ends the rows that can run, and returns their keys."""
    rows = claim(terminal, "exec")
    end(terminal, rows, outcome)
    ids = ",".join(str(grant["job"]["id"]) for grant in rows)
    return "".join(sorted(job["params"]["id"] for job in terminal.api.pages("/v1/jobs", "jobs", ids=ids, fields="id,params")))


def start_night(node, terminal, submit_tables, identity="--once", last_group=None):
    """Returns the night's callback."""
    add_schedule(node, terminal, "--cron", "@daily", "--paused")
    backfill(node, terminal, 1, 1)
    [run] = claim(terminal, "run")
    submit_tables(in_job=run["job"]["id"])
    callback = submit_publisher(terminal, identity, last_group, run["job"]["id"])
    end(terminal, [run])
    return callback


def run_states(node, terminal):
    return [run["state"] for run in schedule(node, terminal, "show")["runs"]]


@pytest.mark.parametrize("identity", ["--once", "--key=publish"])
@pytest.mark.parametrize("night", ["running", "failed"])
def test_script_outside_the_schedule_leaves_the_night_alone(node, terminal, identity, night):
    nightly = start_night(node, terminal, partial(run_table, terminal, "ab", "--prune"), identity)
    rows = claim(terminal, "exec")
    if night == "failed":
        end(terminal, rows, "failure")

    run_table(terminal, "ac", "--prune")
    by_hand = submit_publisher(terminal, identity)

    assert work(terminal) == "ac"
    assert by_hand != nightly
    assert publish(terminal) == [by_hand], terminal.take_transcript()
    if night == "running":
        end(terminal, rows)
        assert publish(terminal) == [nightly]
    assert run_states(node, terminal) == ["succeeded" if night == "running" else "failed"]


def test_backfills_with_prune_run_the_same_rows_as_a_terminal(node, terminal, verdict, seed, repetitions):
    add_schedule(node, terminal, "--cron", "@daily", "--paused")
    table = ["--group", terminal.name, "--queue", terminal.name, "--key", "id", "--prune", "--table", "-", "--", "true"]
    choices = random.Random(seed)
    earlier = set()

    for _ in range(6 * repetitions):
        rows = set(choices.sample("abcd", 2))
        backfill(node, terminal, 1, 2)
        runs = claim(terminal, "run")
        for run in runs:
            terminal.run("submit", *table, stdin="\n".join(["id", *sorted(rows)]), in_job=run["job"]["id"])
        end(terminal, runs)

        waiting = terminal.api.pages("/v1/jobs", "jobs", group=terminal.name, status="queued", fields="id,params")
        outcomes = {"expected": sorted([*(rows - earlier)] * 2), "waiting": sorted(job["params"]["id"] for job in waiting)}
        verdict.compare(Promise.CONVERGENT_TABLES, outcomes, terminal.take_transcript())

        # Rows that have not run must be stopped when the next table lacks them.
        earlier &= rows
        if waiting and choices.random() < 0.6:
            end(terminal, claim(terminal, "exec"))
            earlier = rows


def test_prune_in_older_run_changes_only_that_run(node, terminal):
    add_schedule(node, terminal, "--cron", "@daily", "--paused")
    runs = []
    for day in (1, 2):
        backfill(node, terminal, day, day)
        [run] = claim(terminal, "run")
        runs.append(run["job"]["id"])
        run_table(terminal, "ab", "--prune", in_job=runs[-1])
        node.administer("limit", "set", f"schedule.{terminal.name}", "2")

    run_table(terminal, "a", "--prune", in_job=runs[0])

    assert [len(terminal.results("--group", f"{terminal.name}@{run}")) for run in runs] == [1, 2]


def test_skip_run_waits_for_the_batch_but_not_for_its_failure_or_ungrouped_jobs(node, terminal):
    add_schedule(node, terminal, "--every", "1s", "--overlap", "skip-run")
    cleanup = member(terminal, kind="cleanup", groups=[], delay_ms=7 * DAY_MS)
    end(terminal, until("the first run", lambda: claim(terminal, "run")), jobs=[member(terminal), cleanup])

    last_slot = schedule(node, terminal, "show")["last"]
    until("the next slot", lambda: schedule(node, terminal, "show")["last"] != last_slot)
    assert not claim(terminal, "run")

    end(terminal, claim(terminal, "member"), "failure")
    until("the second run", lambda: claim(terminal, "run"))
    node.administer("schedule", "remove", terminal.name)

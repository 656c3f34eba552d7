"""A script that names its work and runs again after each edit leaves the files that GNU Make builds from scratch."""

import copy
import fcntl
import json
import shlex
import subprocess
from contextlib import closing
from itertools import takewhile

import pytest
from joined_cluster import JoinedCluster

from chaos.harness.project import BAD, Fanout, Names, Project, Row
from chaos.harness.terminal import Terminal
from chaos.promises import Promise
from runner.polling import until

ROUNDS = 4
ACTIVE = "queued,reserved,running,canceling"
#: Its arguments are the target, the label, the number of dependencies, the number and the group of the children, and the
#: number of keyed parts for that group. A part has the name of its input instead of the number of dependencies.
JOB_SCRIPT = r"""
set -e
echo "$1" >>runs
flock --shared gate true
case $2 in bad*) exit 1 ;; esac
case $3 in
    0) inputs= ;;
    x*) inputs="\"result\":\"$(cat "$3")\"" ;;
    *) inputs=$(raftq inputs) ;;
esac
text="$1:$2:$(printf %s "$inputs" | sed -n 's/.*"result":"\([^"]*\)".*/\1\n/p' | grep . | sort | cksum)"
echo "$text" >"$1"
echo "\"$text\"" >"$RAFTQ_RESULT_FILE"
for child in $(seq "${4:-0}"); do
    echo "{\"groups\": [\"$5\"], \"argv\": [\"sh\", \"job.sh\", \"$1.$child.$2\", \"$2\", \"0\"]}" >>"$RAFTQ_JOBS_FILE"
done
[ -n "$6" ] || exit 0
{ echo part; seq -f "$1.%.0f" "$6"; } | raftq submit --group "$5" --table - --key part -- sh job.sh "{part}.$5" part "$1"
[ "$6" = 1 ] || raftq submit --group "$5" --key reference -- sh job.sh "reference.$5" shared 0
"""


def write_job_script(cluster, directory):
    environment = cluster.client_environment(cluster.token_file("user", "submit"))
    variables = [f"{name}={environment[name]}" for name in ("RAFTQ_SERVER", "RAFTQ_CA", "RAFTQ_TOKEN_FILE")]
    function = f'raftq() {{ env {shlex.join([*variables, str(cluster.program)])} "$@"; }}'
    (directory / "job.sh").write_text(function + JOB_SCRIPT)


def run_script(terminal, stages, choices):
    for stage in stages:
        if isinstance(stage, Fanout):
            # The merge depends on this group even if no row submits a job to it.
            terminal.run("submit", "--group", f"{stage.group}.parts", "--commands", "-", stdin="")

        command = stage.command()
        flags = ["--prune", "--per-request", choices.choice(["1", "1000"])]
        if "--file" not in command.arguments:
            flags += ["--on-failure", choices.choice(["keep", "finish"])]
        terminal.run("submit", *flags, *command.arguments, stdin=command.stdin, exit_codes=command.exit_codes)


def run_script_through_failover(lifetime, stages):
    """Replaces the leader in the middle of the script, while a lock keeps the jobs from ending."""
    user = lifetime.user
    runs = user.directory / "runs"
    runs.write_text("")

    # The script can wait for the jobs of a fanout.
    first_stages = list(takewhile(lambda stage: not isinstance(stage, Fanout), stages))
    with (user.directory / "gate").open("w") as gate:
        fcntl.flock(gate, fcntl.LOCK_EX)
        run_script(user, first_stages, lifetime.choices)
        until("a job to start", runs.read_text)
        lifetime.fail_over()

    run_script(user, stages[len(first_stages) :], lifetime.choices)


def wait_for_none(terminal, statuses):
    until(f"no job to be {statuses}", lambda: not terminal.api.pages("/v1/jobs", "jobs", status=statuses))


def change_jobs(terminal, command, status):
    """A job can leave this status before the command arrives, and then rejects it."""
    jobs = terminal.api.pages("/v1/jobs", "jobs", status=status)
    if jobs:
        terminal.run(command, *(str(job["id"]) for job in jobs), exit_codes=(0, 1, 4))


def compare_with_make(terminal, project, verdict, directory):
    directory.mkdir()
    (directory / "Makefile").write_text(project.makefile())
    subprocess.run(["make", "--silent"], cwd=directory, check=True)

    targets = [rule.target for rule in project.rules()]
    built = {target: (directory / target).read_text() for target in targets}
    submitted = {target: path.read_text() for target in targets if (path := terminal.directory / target).exists()}
    mismatches = [target for target in targets if submitted.get(target) != built[target]]
    verdict.compare(Promise.CONVERGENT_PIPELINES, {"expected": [], "files unlike Make's": mismatches}, terminal.take_transcript())


def test_script_after_edits_and_failures_equals_make(lifetime, verdict, repetitions, tmp_path):
    user = lifetime.user
    choices = lifetime.choices
    names = Names(choices)
    write_job_script(lifetime.cluster, user.directory)
    project = Project.start(user.name, names)
    history = []

    for round_number in range(ROUNDS * repetitions):
        # This version can fail, and the next edit can arrive while it runs.
        history.append(copy.deepcopy(project))
        for position in choices.sample(range(len(project.stages)), 4):
            project.edit(names, position)

        is_aging = round_number % ROUNDS == 1
        fails_over = is_aging and isinstance(lifetime.cluster, JoinedCluster)
        if fails_over:
            project.stages[0].rows[names.fresh()] = Row()
            run_script_through_failover(lifetime, project.stages)
        else:
            run_script(user, project.stages, choices)

        if choices.random() < 0.3:
            wait_for_none(user, ACTIVE)
            project = copy.deepcopy(choices.choice(history))
            run_script(user, project.stages, choices)
        elif any(BAD in rule.label for rule in project.rules()) or choices.random() < 0.3:
            # The jobs on hold must also receive the new row.
            change_jobs(user, "hold", "blocked")
            for stage in project.stages:
                stage.repair()
            project.stages[0].version = names.fresh()
            project.stages[0].rows[names.fresh()] = Row()
            run_script(user, project.stages, choices)
            change_jobs(user, "unhold", "buried")

        wait_for_none(user, f"{ACTIVE},blocked")
        compare_with_make(user, project, verdict, tmp_path / f"make{round_number}")
        (lifetime.age if is_aging and not fails_over else lifetime.archive_some_jobs)()

    (user.directory / "runs").write_text("")
    run_script(user, project.stages, choices)
    wait_for_none(user, f"{ACTIVE},blocked")
    assert (user.directory / "runs").read_text() == "", user.take_transcript()


@pytest.mark.parametrize("by_group", [False, True], ids=["job", "group"])
def test_cleanup_runs_after_each_failure_of_a_retried_job(terminal, by_group):
    for _ in range(2):
        load = terminal.run("submit", "--group", terminal.name, "--key", "load", "--", "false").strip()
        failure = f"group:{terminal.name}:failed" if by_group else f"{load}:failed"
        cleanup = ["--group", f"{terminal.name}.cleanup", "--key", "cleanup", "--depends", failure]
        terminal.run("submit", *cleanup, "--wait", "--shell", "echo cleaned >>log")

    assert (terminal.directory / "log").read_text() == "cleaned\n" * 2
    assert "does not wait" not in terminal.take_transcript()


def test_prune_names_the_unfinished_jobs_of_a_removed_stage(terminal):
    first = {"as": "first", "groups": [terminal.name], "queue": terminal.name, "shell": "true"}
    second = first | {"as": "second", "groups": [f"{terminal.name}.second"], "depends": [["@first", ["success"]]]}
    pipeline = ["submit", "--key", "as", "--prune", "--file", "-"]
    _, removed = terminal.run(*pipeline, stdin=f"{json.dumps(first)}\n{json.dumps(second)}").split()

    terminal.run(*pipeline, stdin=json.dumps(first))

    assert f"in groups that the file does not name ({removed})" in terminal.last_notes


def test_prune_stops_every_stage_of_a_removed_sample(terminal):
    def submit(*samples):
        lines = []
        for sample in samples:
            job = {"kind": "stage", "args": sample, "queue": terminal.name}
            lines.append({**job, "as": f"first-{sample}", "groups": [f"{terminal.name}.a"]})
            depends = [[f"@first-{sample}", ["success"]]]
            lines.append({**job, "as": f"second-{sample}", "groups": [f"{terminal.name}.b"], "depends": depends})
        return terminal.run("submit", "--key", "as", "--prune", "--file", "-", stdin="\n".join(map(json.dumps, lines))).split()

    ids = submit("kept", "removed")
    submit("kept")

    assert terminal.run("list", *ids, "-o", "state").split() == ["waiting", "waiting", "canceled", "canceled"]


def test_merge_in_the_group_of_another_operator_receives_only_its_own_rows(node, terminal, tmp_path):
    for name in ("first", "second"):
        with closing(Terminal(node, tmp_path, node.token_file(f"{name}-operator", "operate"))) as operator:
            operator.run("submit", "--group", terminal.name, "--key", "row", "--shell", f"echo '\"{name}\"' > $RAFTQ_RESULT_FILE")
            merge = operator.run("submit", "--depends", f"group:{terminal.name}:success", "--", "true").strip()
            operator.run("wait", merge)

            assert operator.inputs(merge) == [name]


def test_plan_says_why_rows_are_replaced_and_which_are_running(terminal):
    table = ["submit", "--group", terminal.name, "--queue", terminal.name, "--key", "s", "--table", "-"]
    terminal.run(*table, "--", "true", stdin="s,date\na,1\nb,1\n")
    [grant] = terminal.worker_api.call("POST", "/v1/claim", terminal.claim(1))["jobs"]

    terminal.run(*table, "--dry-run", "--", "true", stdin="s,date\na,01\nb,01\n")
    assert "replacing 2 jobs (lines 2, 3): the column `date` has changed" in terminal.last_notes
    assert f"stopping 1 running job ({grant['job']['id']})" in terminal.last_notes

    terminal.run(*table, "--dry-run", "--env-inherit", "--", "true", stdin="s,date\na,1\nb,1\n")
    assert "the inherited environment has changed" in terminal.last_notes


def test_results_with_params_identify_a_corrected_row(terminal):
    for first_value in ("1", "3"):
        table = ["--group", terminal.name, "--key", "s", "--wait", "--table", "-", "--", "true"]
        terminal.run("submit", *table, stdin=f"s,n\na,{first_value}\nb,2\n")

    results = [json.loads(line) for line in terminal.run("results", "--params", "--group", terminal.name).splitlines()]

    assert [(result["index"], result["params"]) for result in results] == [(2, {"s": "b", "n": "2"}), (1, {"s": "a", "n": "3"})]
    assert "params" not in terminal.run("results", "--group", terminal.name)

"""A mistake never looks like success, and `--strict` stops the command before it changes anything."""

import random
import subprocess
import uuid

import pytest

from chaos.promises import Promise

SELECTING_COMMANDS = "list show why logs watch failures cancel kill retry rerun hold unhold archive delete"
SELECTIONS = [*SELECTING_COMMANDS.split(), "edit --retries 1", "edit --priority high"]
#: Commands that take a name, and their exit code without `--strict` if the name is unknown.
NAMED_COMMANDS = {
    "wait -g {}": 1,
    "wait -q {}": 1,
    "results -g {}": 1,
    "results -q {}": 1,
    "pause {}": 1,
    "resume {}": 1,
    "stats -q {}": 0,
    "limit show {}": 1,
    "limit delete {}": 1,
    "group show {}": 1,
    "schedule show {}": 1,
    "schedule run {}": 1,
}


@pytest.fixture
def run(node):
    def run(line, role="operate"):
        environment = node.client_environment(node.token_file(f"typist-{role}", role))
        return subprocess.run([node.program, *line.split()], env=environment, input="", capture_output=True, text=True)

    return run


@pytest.fixture
def name(node, run):
    """A queue, a group, a limit group and a schedule have this name."""
    name = f"Night-{uuid.uuid4().hex[:12]}"
    run(f"submit --kind unserved --args 0 -q {name} -g {name} --limit {name}:1").check_returncode()
    node.request("PUT", f"/v1/schedules/{name}", {"cron": "0 0 29 2 *", "spec": {"sleep": 0}})
    return name


def misspell(name, choices):
    at = choices.randrange(len(name))
    return choices.choice([name[:at] + name[at + 1 :], name[:at] + "x" + name[at:], name.upper()])


def test_misspelled_name_is_reported_with_nearest_name(run, name, verdict, seed, repetitions):
    choices = random.Random(seed)
    selections = choices.sample(SELECTIONS, min(4 * repetitions, len(SELECTIONS)))
    commands = NAMED_COMMANDS | {f"{command} {choices.choice(['-q', '-g'])} {{}}": 0 for command in selections}

    for command, released_code in commands.items():
        line = command.format(misspell(name, choices))
        for option, code in (("", released_code), ("--strict", 1)):
            result = run(f"{line} {option}")
            outcome = (result.returncode, result.stderr.count(f"did you mean `{name}`?"))
            verdict.compare(Promise.UNKNOWN_NAMES, {f"{line} {option}": outcome, "expected": (code, 1)}, result.stderr)


def test_strict_command_fails_only_for_mistake_and_changes_nothing(node, run, name, verdict):
    def settings():
        queues = node.request("GET", "/v1/queues")["queues"]
        return node.request("GET", "/v1/policy"), [queue for queue in queues if queue["name"] == f"{name}x"]

    before = settings()
    submit = f"submit -q {name}x --shell true"
    for line, role, code, hint in (
        (f"pause {name}x", "operate", 1, "there is no queue"),
        (f"wait -g {name}x", "submit", 1, "there is no group"),
        (f"{submit} -d group:{name}x:succeeded", "submit", 2, "there is no group"),
        (f"{submit} -d group:{name}", "submit", 2, "without an outcome"),
        (f"{submit} --limit {name}x", "submit", 2, "there is no limit group"),
        (f"--strict {submit} --table -", "submit", 2, "the table is empty"),
        (f"{submit} --table - -g {name} --key id --prune", "submit", 2, "the table is empty"),
        (f"{submit} --table -", "submit", 0, "the table is empty"),
        (f"{submit} --expire 1m --delay 1h", "submit", 2, "invalid --expire"),
        ("policy --on-failure-run finish", "admin", 2, "takes a shell command"),
        ("resume 4", "operate", 1, "raftq unhold 4"),
        (f"--strict pause {name} --for 1s", "operate", 0, ""),
        (f"queue set {name} --fair", "operate", 4, "admin"),
        (f"--strict delete -q {name} -g {name}", "operate", 0, ""),
    ):
        result = run(line, role)
        outcome = (result.returncode, hint in result.stderr)
        verdict.compare(Promise.UNKNOWN_NAMES, {line: outcome, "expected": (code, True)}, result.stderr)

    verdict.compare(Promise.UNKNOWN_NAMES, {"before": before, "after": settings()}, "")

"""Every route and every command for jobs can name a job's state. The OpenAPI description and the help list them."""

import json
import re
from contextlib import closing, suppress

import pytest

from chaos.harness.api import Rejected
from chaos.harness.terminal import Terminal, finish
from chaos.promises import Promise

HOUR_MS = 3_600_000
PIPE_COLUMNS = 120
TIME_WORDS = {"now", "ago", "s", "min", "h"}
# Ops and steps have statuses of their own, and a selection is not a job.
NOT_JOBS = {"ops", "steps", "running", "select"}
# What the routes and commands require in addition to the job.
BODIES = {"priority": {"priority": 3}, "signals": {"name": "go"}}
ARGUMENTS = {"edit": ["--priority", "3"]}


@pytest.fixture
def terminal(node, tmp_path):
    """Some commands reject a submitter's token."""
    with closing(Terminal(node, tmp_path, node.admin_token_file)) as terminal:
        yield terminal


@pytest.fixture
def submit_jobs(terminal):
    """Returns a function that creates a job in each state and returns the IDs. The last job waits for the others."""
    groups = []

    def submit():
        terminal.start_over()
        groups.append(terminal.name)
        spec = {"queue": terminal.name, "groups": [terminal.name], "kind": "task", "args": 0}
        retrying = spec | {"retries": 1, "backoff": {"base_ms": HOUR_MS, "cap_ms": HOUR_MS}}
        ids = terminal.api.submit([spec, spec, retrying, spec, spec, spec, spec | {"delay_ms": HOUR_MS}])

        grants = terminal.worker_api.call("POST", "/v1/claim", terminal.claim(4))["jobs"]
        items = [finish(grants[0], outcome="success")]
        items += [finish(grant, outcome="failure", fail_reason="Broken") for grant in grants[1:3]]
        terminal.worker_api.call("POST", "/v1/leases", {"items": items})
        terminal.api.call("POST", f"/v1/jobs/{ids[4]}/hold", {})
        terminal.api.call("POST", f"/v1/jobs/{ids[5]}/cancel", {})
        ids += terminal.api.submit([spec | {"depends": [[job, ["success", "canceled"]] for job in ids]}])

        assert len({job["state"] for job in terminal.api.pages("/v1/jobs", "jobs", group=terminal.name)}) == len(ids)
        return ids

    yield submit

    for group in groups:
        terminal.api.call("POST", "/v1/jobs/bulk", {"do": {"verb": "cancel", "kill": True}, "select": {"group": group}})


def objects_with_status(value):
    if isinstance(value, dict):
        if value.get("status"):
            yield value
        yield from objects_with_status([member for name, member in value.items() if name not in NOT_JOBS])
    elif isinstance(value, list):
        for item in value:
            yield from objects_with_status(item)


def check_states(terminal, verdict, request, response, job=None):
    """Compares the states in a response with those of the jobs that still exist, and returns how many it compared."""
    found = [(entry.get("id", entry.get("example", job)), entry.get("state")) for entry in objects_with_status(response)]
    if not found:
        return 0

    jobs = terminal.api.get("/v1/jobs", ids=",".join({str(job) for job, _ in found}), fields="id,state")["jobs"]
    actual = {job["id"]: job["state"] for job in jobs if "state" in job}
    found = [(job, state) for job, state in found if job in actual]
    verdict.compare(Promise.ONE_VOCABULARY, {request: found, "the jobs": [(job, actual[job]) for job, _ in found]}, str(response))
    return len(found)


def selecting_commands(terminal, heading):
    section = terminal.run("--help").split(f"{heading}:\n")[1].split("\n\n")[0]
    return [name for name in re.findall(r"^  (\w+)", section, re.MULTILINE) if "--state <" in terminal.run(name, "--help")]


def test_every_schema_with_a_job_status_has_a_state(terminal):
    schemas = terminal.api.get("/v1/openapi.json")["components"]["schemas"]
    fields = {name: schema.get("properties", {}) for name, schema in schemas.items()}

    with_status = {name for name in schemas if '/Status"' in json.dumps(fields[name].get("status"))}
    assert {name for name in with_status if "state" not in fields[name]} == {"JobOp"}


def test_every_job_route_reports_the_state(terminal, submit_jobs, verdict):
    paths = terminal.api.get("/v1/openapi.json")["paths"]
    routes = [(method, path) for method in ("get", "post") for path in paths if method in paths[path]]
    ids = submit_jobs()
    compared = set()

    for method, path in routes:
        match = re.fullmatch(r"/v1/jobs/\{id\}/?(\w*)", path)
        if not match:
            continue

        body = BODIES.get(match[1], {}) if method == "post" else None
        for job in ids:
            # Most routes reject some states, and those for workers need a lease.
            with suppress(Rejected):
                response = terminal.api.call(method.upper(), path.format(id=job), body)
                if check_states(terminal, verdict, f"{method} {path}", response, job):
                    compared.add(match[1])
        if method == "post" and match[1] in compared:
            ids = submit_jobs()

    assert compared >= {"", "why", "stream", "dependencies", "cancel", "retry", "hold", "unhold", "priority", "signals"}


def test_every_job_command_reports_the_state(terminal, submit_jobs, verdict):
    def check(command, *selection):
        lines = terminal.run("--json", command, *selection, *ARGUMENTS.get(command, []), exit_codes=(0, 1, 2)).splitlines()
        # A rejection records only the status.
        documents = [json.loads(line, object_hook=lambda entry: entry | {"details": None}) for line in lines]
        return check_states(terminal, verdict, f"raftq {command}", documents)

    succeeded, failed, *_ = map(str, submit_jobs())
    compared = {name for name in selecting_commands(terminal, "Run jobs") if check(name, succeeded, failed) + check(name, failed)}
    compared |= {name for name in selecting_commands(terminal, "Inspect jobs") if check(name, "--group", terminal.name)}
    compared |= {name for name in selecting_commands(terminal, "Change jobs") if check(name, *map(str, submit_jobs()))}

    assert compared >= {"wait", "watch", "list", "show", "why", "results", "failures", "retry", "hold", "cancel", "edit"}


def test_pipes_name_jobs_by_their_states(terminal, submit_jobs):
    ids = [str(job) for job in submit_jobs()]
    states = [job["state"] for job in terminal.api.get("/v1/jobs", ids=",".join(ids), fields="id,state")["jobs"]]

    assert [line.split("\t")[1] for line in terminal.run("list", *ids).splitlines()] == states
    assert re.findall(r"^state\t(\w+)", terminal.run("show", *ids), re.MULTILINE) == states
    assert dict(re.findall(r"^(\d+) (\w+):", terminal.run("why", *ids), re.MULTILINE)) == dict(zip(ids, states, strict=True))


def test_human_output_in_a_pipe_has_the_words_of_a_terminal(terminal, submit_jobs, verdict):
    submit_jobs()

    for command in selecting_commands(terminal, "Inspect jobs"):
        arguments = [command, "--group", terminal.name]
        texts = {
            "terminal": terminal.run_on_screen(*arguments, columns=PIPE_COLUMNS),
            "--human": terminal.run("--human", *arguments, exit_codes=(0, 1)),
        }

        # Relative times differ between the two runs.
        words = {
            way: [word for word in re.findall(r"\b[A-Za-z_]+\b", text) if word not in TIME_WORDS] for way, text in texts.items()
        }
        verdict.compare(Promise.ONE_VOCABULARY, words, terminal.take_transcript())

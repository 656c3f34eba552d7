"""Runs the Python examples of the manual's first page and of the guides in a production setup.

A guide's code blocks form one program. Its definitions go into the `tasks.py` of the first page, which a worker imports, and
its other statements run in a second process. The comment after each `print` call is the expected output.
"""

from __future__ import annotations

import ast
import http.server
import os
import pathlib
import re
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from typing import Any

import pytest
from conftest import eventually, until
from joined_cluster import JoinedCluster
from local_cluster import ROOT
from package import PACKAGE, run
from production import WEB, WORKER, token_file, with_worker_token
from production import client as client  # noqa: PLC0414  Makes this fixture and the next available.
from production import cluster as cluster  # noqa: PLC0414

import raftq

DEFINITIONS = (ast.Import, ast.ImportFrom, ast.FunctionDef)

#: The functions that the workflow guide leaves to the application.
BOOKINGS = """
def book(item):
    if item == "hotel":
        raise LookupError(item)

def unbook(item):
    raftq.current_task().emit(item)
"""

RunGuide = Callable[..., None]


@pytest.fixture
def environment(cluster: JoinedCluster, tmp_path: pathlib.Path) -> dict[str, str]:
    """The environment of a reader who has installed raftq and this package."""
    programs = tmp_path / "bin"
    programs.mkdir()
    (programs / "raftq").symlink_to(cluster.program)
    for name, arguments in {"python3": "", "raftq-python": "-m raftq"}.items():
        (programs / name).write_text(f'#!/bin/sh\nexec "{sys.executable}" {arguments} "$@"\n')
        (programs / name).chmod(0o755)
    path = f"{programs}{os.pathsep}{os.environ['PATH']}"
    return {**cluster.client_environment(token_file(cluster, WEB)), "PATH": path, "PYTHONPATH": str(PACKAGE / "src")}


@pytest.fixture
def run_guide(cluster: JoinedCluster, tmp_path: pathlib.Path, environment: dict[str, str]) -> Iterator[RunGuide]:
    """Returns a function that runs a guide and checks its output. The worker keeps running until the test ends."""
    workers: list[subprocess.Popen[bytes]] = []

    def with_roles(roles: str) -> dict[str, str]:
        return {**environment, "RAFTQ_TOKEN_FILE": str(token_file(cluster, roles))}

    def run_guide(page: str, module: str | None = None, *, roles: str = WEB, worker_roles: str = WORKER) -> None:
        """`module` replaces the program of the first page."""
        definitions, calls = split_program("\n".join(code_blocks(page, "python")))
        (tmp_path / "tasks.py").write_text((module or first_page_module()) + definitions)
        command = ["raftq-python", "worker", "tasks", "--slots", "1"]
        workers.append(subprocess.Popen(command, cwd=tmp_path, env=with_roles(worker_roles)))
        expected = re.findall(r"^ *print\(.*\)  # (.*)", calls, re.MULTILINE)
        assert expected
        assert run("python3", "-c", f"from tasks import *\n{calls}", cwd=tmp_path, env=with_roles(roles)).splitlines() == expected

    yield run_guide
    for worker in workers:
        worker.terminate()
        worker.wait(120)


class TooManyRequests(http.server.BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        self.send_error(http.HTTPStatus.TOO_MANY_REQUESTS)


@pytest.fixture
def throttled_url() -> Iterator[str]:
    with http.server.HTTPServer(("127.0.0.1", 0), TooManyRequests) as server:
        threading.Thread(target=server.serve_forever).start()
        yield f"http://127.0.0.1:{server.server_port}/"
        server.shutdown()


def code_blocks(page: str, language: str) -> list[str]:
    return re.findall(rf"```{language}\n(.*?)```", (ROOT / "docs" / page).read_text(), re.DOTALL)


def first_page_module() -> str:
    (module,) = code_blocks("getting-started.md", "python")
    return module


def split_program(program: str) -> tuple[str, str]:
    """Returns the definitions and the other statements, with their comments."""
    lines = program.splitlines(keepends=True)
    definitions, calls = "", ""
    start = 0
    for statement in ast.parse(program).body:
        text = "".join(lines[start : statement.end_lineno])
        start += text.count("\n")
        if isinstance(statement, DEFINITIONS):
            definitions += text
        else:
            calls += text
    return definitions, calls


def submit_call(client: raftq.Client, function: str, *arguments: object, **fields: Any) -> raftq.Job:
    return client.submit(kind="python", args={"function": f"tasks:{function}", "args": list(arguments)}, **fields)


def test_first_page_runs_a_command(tmp_path: pathlib.Path, environment: dict[str, str]) -> None:
    (block,) = (block for block in code_blocks("getting-started.md", "console") if "echo hello" in block)
    command, *expected = block.splitlines()
    # The page shows the output on a terminal, for the first job of a node.
    terminal = ["script", "-qec", command.removeprefix("$ "), "/dev/null"]
    printed = run(*terminal, cwd=tmp_path, env=environment, stdin=subprocess.DEVNULL)
    lines = re.sub(r"job \d+", "job 1", re.sub(r"\x1b\[[0-9;?]*[A-Za-z]", "", printed)).splitlines()
    assert [line for line in lines if line in expected] == expected


def test_first_page_runs_a_function(cluster: JoinedCluster, tmp_path: pathlib.Path, environment: dict[str, str]) -> None:
    (tmp_path / "tasks.py").write_text(first_page_module())
    (block,) = (block for block in code_blocks("getting-started.md", "console") if "raftq-python" in block)
    install, start_worker, call, expected, _stop_worker = block.splitlines()
    assert install.startswith("$ pip install ")
    script = f"{start_worker[2:]}\ntrap 'kill $!; wait' EXIT\n{call[2:]}"
    assert run("sh", "-c", with_worker_token(cluster, script), cwd=tmp_path, env=environment) == f"{expected}\n"


def test_retry_guide_retries_only_temporary_errors(run_guide: RunGuide, client: raftq.Client) -> None:
    run_guide("guides/retries.md")
    (failed,) = (job.refresh() for job in client.jobs(state="failed") if "invite" in job.refresh().fields["title"])
    assert failed.fields["ops"][0]["attempts"] == 1


def test_schedule_guide_creates_both_schedules(run_guide: RunGuide, client: raftq.Client) -> None:
    run_guide("guides/schedules.md", roles="operate", worker_roles="work,operate")
    expected = {"tasks:extract": False, "poll": True}
    eventually(lambda: {schedule["name"]: schedule["paused"] for schedule in client.schedules()} == expected)
    client.remove_schedule("tasks:extract")


def test_limit_guide_sets_limits_and_snoozes_after_429(run_guide: RunGuide, client: raftq.Client, throttled_url: str) -> None:
    run_guide("guides/limits-and-fairness.md", roles="admin")
    limits = {limit["name"]: limit for limit in client.limits()}
    assert limits["db"]["max"] == 4
    assert limits["customer-17"]["max"] == 2
    webhook = submit_call(client, "call_webhook", throttled_url, limits=["webhooks:10/s"])
    until(webhook, state="scheduled")
    webhook.cancel(kill=True)


def test_batch_guide_prints_the_documented_output(run_guide: RunGuide) -> None:
    run_guide("guides/batches.md", roles="submit,read")


def test_workflow_guide_orders_and_recipes_behave_as_described(run_guide: RunGuide, client: raftq.Client) -> None:
    helpers, _, _ = (ROOT / "examples/orders/orders.py").read_text().rpartition("@client.task")
    run_guide("guides/workflows.md", helpers + BOOKINGS)
    approved = submit_call(client, "order", "ann", ["book", "lamp"], queue="orders").send_signal("approval", True)
    rejected = submit_call(client, "order", "bob", ["book"], queue="orders")
    assert rejected.send_signal("approval", False).wait(60).result == "refunded bob"

    trip = submit_call(client, "trip", ["flight", "hotel", "car"])
    assert [event.value for event in trip.stream(timeout=60)] == ["hotel", "flight"]

    for number in range(100):
        account = client.send_signal("account-ann", "deposit", {"request": number, "amount": 1})
    eventually(lambda: client.count(filter="progress.balance > 104"))
    assert "balance-0" in [step["name"] for step in client.request("GET", f"/v1/jobs/{account.id}/steps")["steps"]]
    account.cancel()
    assert approved.wait(60).result == "shipped 2 parcels to ann"

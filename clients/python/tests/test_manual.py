"""Runs the Python examples in docs/clients/ and docs/guides/production.md in a production setup."""

from __future__ import annotations

import os
import pathlib
import re
import signal
import subprocess
import sys
from collections.abc import Callable

import pytest
from conftest import eventually
from joined_cluster import JoinedCluster
from local_cluster import ROOT, Cluster
from package import PACKAGE, install, run
from production import WEB, WORKER, token_file, with_worker_token
from production import client as client  # noqa: PLC0414  Makes this fixture and the next available.
from production import cluster as cluster  # noqa: PLC0414

import raftq

PAGES = ["python.md", "python-workers.md", "python-integrations.md"]
PAGE = "\n".join((ROOT / "docs/clients" / name).read_text() for name in PAGES)

# The examples in page order. The last example is not run or type-checked, because TaskFlow has separate tests and no types.
FILES = [
    "tasks.py",
    "call.py",
    "reports.py",
    "submit.py",
    "aio.py",
    "sweep.py",
    "training.py",
    "loop.py",
    "half.py",
    "alerts.py",
    "monitoring.py",
    "web.py",
    "board.py",
]

REQUEST = """
import asyncio, web
print(asyncio.run(web.mail("ann")), [route.path for route in web.app.routes if route.path == "/mail"])
"""

Start = Callable[..., "subprocess.Popen[str]"]


@pytest.fixture
def manual(tmp_path: pathlib.Path) -> pathlib.Path:
    """A directory that contains the examples."""
    programs = re.findall(r"```python\n(.*?)```", PAGE, re.DOTALL)
    assert len(programs) == len(FILES)
    for name, program in zip(FILES, programs):
        (tmp_path / name).write_text(program)
    return tmp_path


@pytest.fixture
def environment(cluster: JoinedCluster, manual: pathlib.Path) -> dict[str, str]:
    """The environment for programs that submit jobs."""
    paths = os.pathsep.join([str(manual), str(PACKAGE / "src"), os.environ.get("PYTHONPATH", "")])
    return {**cluster.client_environment(token_file(cluster, WEB)), "PYTHONPATH": paths}


@pytest.fixture
def start(cluster: JoinedCluster, manual: pathlib.Path, environment: dict[str, str]) -> Start:
    """Returns a function that starts a worker."""
    environment = {**environment, "RAFTQ_TOKEN_FILE": str(token_file(cluster, WORKER))}

    def start(*arguments: str) -> subprocess.Popen[str]:
        return subprocess.Popen([sys.executable, *arguments], cwd=manual, env=environment, stdout=subprocess.PIPE, text=True)

    return start


def end(process: subprocess.Popen[str]) -> str:
    process.send_signal(signal.SIGTERM)
    output, _ = process.communicate(timeout=20)
    assert process.returncode == 0
    return output


def documented_output(manual: pathlib.Path, name: str) -> str:
    """Returns the output block that follows an example."""
    return PAGE.split((manual / name).read_text() + "```\n\n```text\n")[1].split("```")[0]


def test_quick_start_prints_documented_output(cluster: JoinedCluster, manual: pathlib.Path, environment: dict[str, str]) -> None:
    section = PAGE.split("## Quick start\n\n")[1].split("\n\n## ")[0]
    assert len(section.splitlines()) <= 30
    lines = re.findall(r"```console\n(.*?)```", section, re.DOTALL)[-1].splitlines(keepends=True)

    site = install("wheel", manual)
    (site / "bin/python3").symlink_to(sys.executable)
    installed = {**environment, "PATH": f"{site}/bin:{os.environ['PATH']}", "PYTHONPATH": str(site)}
    script = with_worker_token(cluster, "".join(line[2:] for line in lines if line.startswith("$ ")) + "wait\n")

    assert run("sh", "-c", script, cwd=manual, env=installed) == "".join(line for line in lines if not line.startswith("$ "))


def test_programs_of_the_manual_run(
    cluster: JoinedCluster, client: raftq.Client, manual: pathlib.Path, environment: dict[str, str], start: Start
) -> None:
    for program, roles in {"submit.py": WEB, "aio.py": WEB, "sweep.py": "submit,read"}.items():
        program_environment = {**environment, "RAFTQ_TOKEN_FILE": str(token_file(cluster, roles))}
        assert run(sys.executable, program, cwd=manual, env=program_environment) == documented_output(manual, program)

    with start("loop.py") as process:
        assert client.submit(queue="mail", body="to ann").wait(60).result == {"sent": True}
        assert end(process) == "sending to ann\n"

    with start("-m", "raftq", "worker", "tasks") as process:
        assert run(sys.executable, "call.py", cwd=manual, env=environment) == documented_output(manual, "call.py")
        end(process)


def test_worker_without_client_library_runs_job(tmp_path: pathlib.Path) -> None:
    """This example shows only the protocol, so it has neither TLS nor a token."""
    (program,) = re.findall(r"```python\n(.*?)```", (ROOT / "docs/clients/writing-a-worker.md").read_text(), re.DOTALL)
    with Cluster(tmp_path) as cluster, raftq.Client(cluster.servers) as client:
        environment = {**os.environ, "RAFTQ_SERVER": cluster.servers}

        with subprocess.Popen([sys.executable, "-c", program], env=environment, stdout=subprocess.PIPE, text=True) as process:
            try:
                assert client.submit(queue="mail", kind="mail", body="to ann").wait(60).result == {"sent": True}
            finally:
                process.kill()
            assert process.communicate()[0] == "sending to ann\n"


def test_handler_of_production_guide_follows_failure(
    client: raftq.Client, manual: pathlib.Path, environment: dict[str, str], start: Start
) -> None:
    (example,) = re.findall(r"```python\n(.*?)```", (ROOT / "docs/guides/production.md").read_text(), re.DOTALL)
    (manual / "imports.py").write_text(f"import raftq\nclient = raftq.Client()\n{example}")
    worker = start("-m", "raftq", "worker", "imports", "--slots", "1")

    try:
        run(sys.executable, "-c", "from imports import *; import_file.delay('users.csv')", cwd=manual, env=environment)
        eventually(lambda: client.count(name="imports:mark_failed", state="succeeded"))
    finally:
        printed = end(worker)

    assert printed == "could not import users.csv: FileNotFoundError\n"


def test_functions_of_the_manual_need_no_cluster(manual: pathlib.Path, environment: dict[str, str]) -> None:
    program = """
import half as numbers, raftq
with numbers.client.testing() as jobs:
    print(numbers.half.delay(4).get())
    numbers.half.delay(3)
    print(jobs[1].fields["fail_reason"], jobs[1].fields["ops"][0]["attempts"])
"""
    printed = run(sys.executable, "-c", program, cwd=manual, env=environment).splitlines()
    assert printed == ["job 1, half:half: attempt 1", "returned 2", "2", "job 2, half:half: attempt 1", "bad value 1"]


def test_failure_hook_of_the_manual_receives_final_failure(manual: pathlib.Path, environment: dict[str, str]) -> None:
    program = "from alerts import client\nwith client.testing(): client.task('divide')(lambda: 1 / 0).delay()"
    assert run(sys.executable, "-c", program, cwd=manual, env=environment) == "job 1 gave up: ZeroDivisionError\n"


def test_fastapi_calls_functions(manual: pathlib.Path, environment: dict[str, str], start: Start) -> None:
    pytest.importorskip("fastapi")
    with start("-m", "raftq", "worker", "tasks") as process:
        assert run(sys.executable, "-c", REQUEST, cwd=manual, env=environment) == "sent to ann ['/mail']\n"
        end(process)


def test_programs_of_the_manual_pass_type_check(manual: pathlib.Path) -> None:
    for package in ("mypy", "fastapi", "opentelemetry.propagate"):
        pytest.importorskip(package)
    environment = {**os.environ, "MYPYPATH": str(PACKAGE / "src")}
    # ../frameworks has Sentry's SDK, and runs the example that needs it.
    (manual / "mypy.ini").write_text("[mypy]\n[mypy-sentry_sdk.*]\nignore_missing_imports = True\n")
    options = ["--config-file", "mypy.ini", "--cache-dir", str(manual / "cache")]
    run(sys.executable, "-m", "mypy", "--strict", *options, *FILES[:-1], cwd=manual, env=environment)


def test_programs_of_the_manual_pass_lints(manual: pathlib.Path) -> None:
    pytest.importorskip("ruff")
    # The page may place imports next to the code that needs them.
    rules = ["--isolated", "--line-length", "130", "--target-version", "py39", "--ignore", "E402", "--select", "E,F,W,B,UP,ANN"]
    run(sys.executable, "-m", "ruff", "check", "--no-cache", *rules, str(manual))

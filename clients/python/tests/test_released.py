"""Interoperability of programs, workers and jobs between released versions and this version."""

from __future__ import annotations

import os
import pathlib
import subprocess
from typing import Any

import pytest
from conftest import PACKAGE, Run, eventually, until
from local_cluster import ROOT
from test_runtime import App
from test_runtime import app as app  # noqa: PLC0414  Makes the fixture available.

HERE = pathlib.Path(__file__).parent
COMMITS = {"0.5": "a4ce49b", "0.13.0": "0ba8ba41", "0.14.0": "d97d3ad8"}

CALL = "import released_program as program; program.call_functions(); print('done')"

FUNCTIONS = """
@task
def describe(chunks: list[bytes]):
    return repr(chunks)

@task
def package_directory():
    job = raftq.current_task()
    job.progress("started")
    return job.step("locate", os.path.realpath, raftq.__path__[0])

@task
def until_stopped():
    job = raftq.current_task()
    while not job.stop_cause:
        job.progress("watching")
        time.sleep(0.01)
    job.checkpoint(job.stop_cause)
"""


@pytest.fixture(scope="module")
def released(tmp_path_factory: pytest.TempPathFactory) -> str:
    return extract("0.5", tmp_path_factory.mktemp("released"))


def extract(version: str, directory: pathlib.Path) -> str:
    """Returns a directory that contains the package of a release."""
    commit = COMMITS[version]
    packed = subprocess.run(["git", "archive", commit, "clients/python/src"], cwd=ROOT, capture_output=True, check=False)
    if packed.returncode:
        pytest.skip(f"this checkout has no commit {commit}")
    subprocess.run(["tar", "-x"], cwd=directory, input=packed.stdout, check=True)
    return str(directory / "clients/python/src")


def stopped(process: subprocess.Popen[str]) -> None:
    """Stops a worker gracefully, so that its registration is removed."""
    process.terminate()
    assert process.wait(30) == 0


def finished(process: subprocess.Popen[str]) -> str:
    output, errors = process.communicate(timeout=90)
    assert process.returncode == 0, errors
    return output


def test_released_program_runs(run: Run) -> None:
    worker = run("-m", "raftq", "worker", "released_program", path=str(HERE))
    assert finished(run(str(HERE / "released_program.py"))) == "all of it works\n"
    stopped(worker)


@pytest.mark.parametrize("options", [(), ("--threads",)])
def test_released_program_submits_to_a_new_worker(run: Run, released: str, options: tuple[str, ...]) -> None:
    worker = run("-m", "raftq", "worker", "released_program", *options, path=str(HERE))
    assert finished(run("-c", CALL, path=os.pathsep.join([released, str(HERE)]))) == "done\n"
    stopped(worker)


def test_new_program_submits_to_a_released_worker(run: Run, released: str) -> None:
    run("-m", "raftq", "worker", "released_program", path=os.pathsep.join([released, str(HERE)]))
    assert finished(run("-c", CALL, path=str(HERE))) == "done\n"
    # The old worker must also cooperate with a new worker.
    run("-m", "raftq", "worker", "released_program", path=str(HERE))
    assert finished(run("-c", CALL, path=str(HERE))) == "done\n"


@pytest.mark.parametrize("version", ["0.13.0", "0.14.0"])
def test_released_worker_after_package_upgrade_runs_new_children(app: App, tmp_path: pathlib.Path, version: str) -> None:
    installed = tmp_path / "installed"
    installed.symlink_to(extract(version, tmp_path))
    tasks = app.load(FUNCTIONS)
    app.start("--jobs-per-process=2", "--grace=0", path=str(installed))
    tasks.nap.delay(0).get(60)

    installed.unlink()
    installed.symlink_to(PACKAGE / "src")
    tasks.nap.delay(0).get(60)  # This is the last job of the released child.
    assert tasks.package_directory.delay().get(60) == str((PACKAGE / "src/raftq").resolve())

    job = tasks.until_stopped.delay().job
    until(job, progress="watching")
    app.stop()
    assert job.refresh().fields["checkpoint"] == "shutdown"


def wait_for_registration(function: Any) -> None:
    kind = f"python:{function.name}"
    eventually(lambda: any(kind in worker.get("metadata", {}).get("kinds", ()) for worker in function.client.workers()))


def test_bytes_argument_for_worker_of_0_13_warns_once(app: App, tmp_path: pathlib.Path, caplog: pytest.LogCaptureFixture) -> None:
    describe = app.load(FUNCTIONS).describe
    app.start("--name=outdated", path=extract("0.13.0", tmp_path))
    wait_for_registration(describe)

    describe.delay([b"a"])
    describe.delay([b"b"])

    assert caplog.text.count("check the version of outdated") == 1


def test_bytes_argument_for_worker_of_0_14_arrives_intact(app: App, tmp_path: pathlib.Path) -> None:
    describe = app.load(FUNCTIONS).describe
    app.start(path=extract("0.14.0", tmp_path))

    assert describe.delay([b"a"]).get(60) == "[b'a']"


def test_bytes_argument_for_current_worker_logs_nothing(app: App, caplog: pytest.LogCaptureFixture) -> None:
    describe = app.load(FUNCTIONS).describe
    app.start()
    wait_for_registration(describe)

    assert describe.delay([b"a"]).get(60) == "[b'a']"
    assert "check the version" not in caplog.text

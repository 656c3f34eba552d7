"""Interoperability of programs, workers and jobs between version 0.5 and this version."""

from __future__ import annotations

import os
import pathlib
import subprocess

import pytest
from conftest import Run
from local_cluster import ROOT

HERE = pathlib.Path(__file__).parent
COMMIT = "a4ce49b"

CALL = "import released_program as program; program.call_functions(); print('done')"


@pytest.fixture(scope="module")
def released(tmp_path_factory: pytest.TempPathFactory) -> str:
    """The directory that contains the released package."""
    directory = tmp_path_factory.mktemp("released")
    packed = subprocess.run(["git", "archive", COMMIT, "clients/python/src"], cwd=ROOT, capture_output=True, check=False)
    if packed.returncode:
        pytest.skip(f"this checkout has no commit {COMMIT}")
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

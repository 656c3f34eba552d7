"""With `--preload`, one process imports the modules and forks the children."""

from __future__ import annotations

import os
import pathlib
import signal

import pytest
from conftest import Run, eventually, until
from test_runtime import App, is_alive
from test_runtime import app as app  # noqa: PLC0414  Makes the fixture available.

import raftq

COUNT_IMPORTS = """
import os, random, sys
# Like the generator of NumPy, this one keeps its state in a fork.
sys.modules["numpy.random"] = random.Random(1)
print("imported")
with open("imports", "a") as file:
    print(os.getpid(), file=file)
"""
FUNCTIONS = """
@client.lifespan
def start():
    state["started in"] = os.getpid()
    yield

@task
def describe():
    import random
    assert os.getsid(0) == os.getpid() == state["started in"]
    return [os.getpid(), os.getppid(), random.random()]

@task
def draw():
    import sys
    return sys.modules["numpy.random"].random()
"""


def importers(directory: pathlib.Path) -> list[int]:
    return [int(line) for line in (directory / "imports").read_text().split()]


def test_replacements_are_forked_without_another_import(app: App, tmp_path: pathlib.Path) -> None:
    tasks = app.load(FUNCTIONS)
    app.start("--preload", "--slots", "3", "--jobs-per-process", "1", setup=COUNT_IMPORTS)

    with pytest.raises(raftq.JobFailed, match="exit code 3"):
        tasks.crash.delay().get(60)
    children, parents, numbers = zip(*(tasks.describe.delay().get(60) for _ in range(5)))
    assert tasks.draw.delay().get(60) != tasks.draw.delay().get(60)

    app.worker.terminate()
    assert app.worker.communicate(timeout=60)[0] == "imported\n"
    assert app.worker.returncode == 0
    assert len(set(children)) == len(set(numbers)) == 5
    assert list(set(parents)) == importers(tmp_path)


def test_killed_preloader_is_replaced_and_its_children_finish(app: App, tmp_path: pathlib.Path) -> None:
    tasks = app.load(FUNCTIONS)
    app.start("--preload", setup=COUNT_IMPORTS)
    running = tasks.slow_async.delay()
    until(running.job, progress="began")

    os.kill(importers(tmp_path)[0], signal.SIGKILL)
    (tmp_path / "gate").touch()

    assert running.get(60) == "done"
    with pytest.raises(raftq.JobFailed, match="unknown exit code"):
        tasks.crash.delay().get(60)
    assert tasks.describe.delay().get(60)[1] == importers(tmp_path)[1]


def test_killed_worker_leaves_no_process(app: App) -> None:
    tasks = app.load(FUNCTIONS)
    app.start("--preload")
    child, preloader, _ = tasks.describe.delay().get(60)
    until(tasks.slow_async.delay().job, progress="began")
    app.worker.kill()
    eventually(lambda: not (is_alive(child) or is_alive(preloader)))


@pytest.mark.parametrize(
    ("options", "message"), [(["absent"], "cannot find the module absent"), (["absent", "--threads"], "cannot combine --preload")]
)
def test_invalid_start_explains_the_error(run: Run, options: list[str], message: str) -> None:
    worker = run("-m", "raftq", "worker", *options, "--preload")
    assert message in worker.communicate(timeout=60)[1]
    assert worker.returncode == 2

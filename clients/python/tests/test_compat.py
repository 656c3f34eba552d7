"""The module paths, names and pickles of earlier releases keep working."""

from __future__ import annotations

import importlib
import operator
import os
import pathlib
import pickle
import subprocess
import sys
from typing import Any
from unittest import mock

import pytest
from package import PACKAGE, install, run

import raftq
from raftq._transport.session import Session
from raftq.worker import lease_keeper

ENVIRONMENT = {**os.environ, "PYTHONPATH": str(PACKAGE / "src")}


def released_names() -> dict[str, list[str]]:
    names: dict[str, list[str]] = {}
    for line in pathlib.Path(__file__).with_name("released_names.txt").read_text().splitlines():
        if not line.startswith("#"):
            module, listed = line.split(": ")
            names.setdefault(module, []).extend(listed.split())
    return names


def resolves(module: object, name: str) -> bool:
    try:
        operator.attrgetter(name)(module)
    except AttributeError:
        return False
    return True


@pytest.mark.parametrize(("path", "names"), released_names().items(), ids=released_names())
def test_import_of_released_name_succeeds(path: str, names: list[str]) -> None:
    for integration in ("taskflow", "django"):
        if integration in path:
            pytest.importorskip(integration)
    module = importlib.import_module(path)
    assert [name for name in names if not resolves(module, name)] == []


def test_attribute_access_without_import_finds_moved_module() -> None:
    program = "import raftq; print(raftq.task.Fail is raftq.Fail, raftq.calls.queues().path, hasattr(raftq, 'unknown'))"
    assert run(sys.executable, "-c", program, env=ENVIRONMENT) == "True /v1/queues False\n"


def test_former_names_refer_to_current_objects() -> None:
    assert importlib.import_module("raftq.line").Line is Session
    client: Any = raftq.Client("127.0.0.1:1")
    with client.testing():
        assert client.stage is client.fake_cluster is not None


def test_patch_of_former_name_changes_current_name() -> None:
    before = lease_keeper.COHORT_WINDOW_S
    with mock.patch("raftq.reports.TOGETHER_S", 60):
        assert lease_keeper.COHORT_WINDOW_S == 60
    assert before == lease_keeper.COHORT_WINDOW_S


def test_monkeypatch_of_former_name_is_undone() -> None:
    before = lease_keeper.COHORT_WINDOW_S
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("raftq.reports.TOGETHER_S", 60)
        assert lease_keeper.COHORT_WINDOW_S == 60
    assert before == lease_keeper.COHORT_WINDOW_S


def test_unpickle_with_former_paths_gives_current_classes() -> None:
    failure = pickle.loads(b"craftq.task\nFail\n(Vsmtp\nVdown\ntR.")
    assert type(failure) is raftq.Fail
    assert failure.reason == "smtp"
    assert type(pickle.loads(b"craftq.modules\nWrong\n(Vno module\ntR.")).__name__ == "LoadError"


@pytest.mark.parametrize("module", ["raftq.child", "raftq.handover", "raftq.guard", "raftq.leftovers"])
def test_run_of_former_module_reaches_its_main_function(module: str) -> None:
    # Each program fails in `main`, because it has neither arguments nor input.
    done = subprocess.run([sys.executable, "-m", module], env=ENVIRONMENT, input="", capture_output=True, text=True, check=False)
    assert ", in main\n" in done.stderr


def test_installed_wheel_contains_every_module(tmp_path: pathlib.Path) -> None:
    def modules(root: pathlib.Path) -> set[pathlib.Path]:
        return {file.relative_to(root) for file in root.glob("raftq/**/*.py")}

    assert modules(install("wheel", tmp_path)) == modules(PACKAGE / "src")

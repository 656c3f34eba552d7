"""Runs the examples in docs/clients/django.md, with tokens that have only the necessary roles."""

from __future__ import annotations

import os
import re
import subprocess
import sys
import tempfile

import pytest
from conftest import HERE, PATIENCE_S, running

from raftq.testing import Node

BASE_SETTINGS = """
SECRET_KEY = "test"
INSTALLED_APPS = ["django.contrib.auth", "django.contrib.contenttypes", "shop"]
DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "shop.sqlite3"}}
"""
PROGRAM = """
import django
django.setup()
from django.core.management import call_command
from django.utils import timezone
from shop.reminders import client, invite
from shop.tasks import sign_up, welcome

call_command("migrate", verbosity=0)
results = [sign_up("ann"), welcome.using(run_after=timezone.now()).enqueue(1)]
invite("bob")
*_, reminder = [job.wait() for job in client.jobs()]
print([welcome.get_result(result.id).return_value for result in results], reminder.result)
"""


def test_examples_with_minimal_tokens_run(tmp_path_factory: pytest.TempPathFactory, monkeypatch: pytest.MonkeyPatch) -> None:
    tmp_path = tmp_path_factory.mktemp("project")
    settings, tasks, exports, functions, tests = re.findall(
        r"```python\n(.*?)```", (HERE.parent / "django.md").read_text(), re.DOTALL
    )
    (tmp_path / "shop").mkdir()
    for name, text in {
        "settings": BASE_SETTINGS + settings,
        "tasks": tasks,
        "exports": exports,
        "reminders": functions,
        "tests": tests,
    }.items():
        (tmp_path / f"shop/{name}.py").write_text(text)
    # The node puts its data, and therefore its socket, in this directory.
    data = tmp_path_factory.mktemp("node")
    monkeypatch.setattr(tempfile, "tempdir", str(data))
    with Node() as node:
        (socket,) = data.glob("*/data/admin.sock")
        admin = [os.environ["RAFTQ_BIN"], "--server", f"unix:{socket}"]
        tokens = {
            role: subprocess.check_output([*admin, "token", "create", role, "--role", role], text=True).strip()
            for role in ("admin", "submit", "work")
        }
        subprocess.check_call([*admin, "auth", "require", "--same-user"])
        environment = {name: value for name, value in os.environ.items() if not name.startswith("RAFTQ_")}
        environment.update(RAFTQ_SERVER=node.address, DJANGO_SETTINGS_MODULE="shop.settings")
        command = ["-m", "django", "raftq_worker", "--slots", "1", "--import", "shop.reminders"]
        with running(*command, cwd=tmp_path, env={**environment, "RAFTQ_TOKEN": tokens["work"]}):
            environment["RAFTQ_TOKEN"] = tokens["submit"]
            printed = subprocess.check_output([sys.executable, "-c", PROGRAM], cwd=tmp_path, env=environment, timeout=PATIENCE_S)
    assert printed == b"['welcome, ann', 'welcome, ann'] come back, bob\n"
    # The node has stopped, so a job that escaped from the test switch would fail the test.
    tested = subprocess.run(
        [sys.executable, "-m", "django", "test", "shop.tests"],
        cwd=tmp_path,
        env=environment,
        capture_output=True,
        text=True,
        check=False,
    )
    assert (tested.returncode, "Ran 1 test" in tested.stderr) == (0, True), tested.stderr

"""Runs the examples in docs/clients/django.md on a joined cluster with TLS, with tokens that have only the necessary roles."""

from __future__ import annotations

import pathlib
import re
import subprocess
import sys

import django
import pytest
from conftest import HERE, PATIENCE_S, running
from joined_cluster import JoinedCluster
from local_cluster import binary

PAGE = (HERE.parent / "django.md").read_text()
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


def write_project(directory: pathlib.Path) -> None:
    page = PAGE if django.VERSION >= (6,) else PAGE.replace("from django.tasks", "from django_tasks")
    settings, tasks, exports, periodic, functions, *tests = re.findall(r"```python\n(.*?)```", page, re.DOTALL)
    (directory / "shop").mkdir()
    for name, text in {
        "settings": BASE_SETTINGS + settings,
        "tasks": tasks + periodic,
        "exports": exports,
        "reminders": functions,
        "tests": "".join(tests),
    }.items():
        (directory / f"shop/{name}.py").write_text(text)


def test_examples_with_minimal_tokens_run(tmp_path_factory: pytest.TempPathFactory) -> None:
    project = tmp_path_factory.mktemp("project")
    write_project(project)

    def environment(role: str) -> dict[str, str]:
        variables = {"DJANGO_SETTINGS_MODULE": "shop.settings", "RAFTQ_BIN": str(binary())}
        return {**cluster.client_environment(cluster.token_file(role, role)), **variables}

    def run(role: str, *arguments: str) -> subprocess.CompletedProcess[str]:
        options = {"cwd": project, "env": environment(role), "timeout": PATIENCE_S}
        done = subprocess.run([sys.executable, *arguments], capture_output=True, text=True, check=False, **options)
        assert done.returncode == 0, done.stderr
        return done

    ((deploy, changes),) = re.findall(r"raftq-python (deploy .*?)\n(.*?)```", PAGE, re.DOTALL)
    worker = ["-m", "django", "raftq_worker", "--slots", "1", "--import", "shop.reminders"]
    with JoinedCluster(tmp_path_factory.mktemp("cluster")) as cluster:
        assert run("operate", "-m", "raftq", *deploy.split()).stdout == changes
        with running(*worker, cwd=project, env=environment("work")):
            assert run("submit", "-c", PROGRAM).stdout == "['welcome, ann', 'welcome, ann'] come back, bob\n"
        assert run("operate", "-m", "raftq", *deploy.split(), "shop.tasks").stdout == changes.replace("create   ", "unchanged")

    # The cluster has stopped, so a job that escaped from the test switch or the fixture would fail its test.
    assert "Ran 2 tests" in run("submit", "-m", "django", "test", "shop.tests").stderr

"""The parts of `raftq.django` that work without `django.tasks`, in Django 5.2. ../frameworks tests the backend."""

from __future__ import annotations

import os
import pathlib
import subprocess
import sys

import pytest
from local_cluster import Cluster
from package import PACKAGE, run

TASKS = """
from raftq.django import get_client

client = get_client()

@client.task(queue={queue!r})
def count(items):
    return len(items)
"""
SETTINGS = """
INSTALLED_APPS = ["raftq.django", "shop"]
DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}}
"""
PROGRAM = """
from contextlib import suppress
import django
django.setup()
from django.db import transaction
from raftq.django import delay_on_commit
from shop.tasks import client, count

with suppress(TypeError), transaction.atomic():
    delay_on_commit(count, [])
    delay_on_commit(count, [], "surplus")
with transaction.atomic():
    items = [1]
    delay_on_commit(count, items)
    items.append(2)
    print(list(client.jobs(queue=count.options["queue"])))
delay_on_commit(count, items)
print([job.wait(60).result for job in client.jobs(queue=count.options["queue"])])
"""
CALLBACKS = """
import django
django.setup()
from django.db import transaction
from raftq.django import delay_on_commit
from shop.tasks import client, count

queue = count.options["queue"]
with transaction.atomic():
    delay_on_commit(count, "first")
    transaction.on_commit(lambda: print(client.count(queue=queue)))
    delay_on_commit(count, "second")
    transaction.on_commit(lambda: count.delay("third"))
print(*[job.refresh().fields["ops"][0]["args"]["args"][0] for job in client.jobs(queue=queue)])
"""


def create_project(cluster: Cluster, queue: str, tmp_path: pathlib.Path) -> dict[str, str]:
    """Returns the environment for the project's processes."""
    pytest.importorskip("django")
    (tmp_path / "shop").mkdir()
    (tmp_path / "shop/tasks.py").write_text(TASKS.format(queue=queue))
    (tmp_path / "shop/settings.py").write_text(SETTINGS)
    environment = {**os.environ, "RAFTQ_SERVER": cluster.servers, "PYTHONPATH": str(PACKAGE / "src")}
    environment["DJANGO_SETTINGS_MODULE"] = "shop.settings"
    return environment


def test_delay_on_commit_submits_a_copy_of_committed_calls(cluster: Cluster, queue: str, tmp_path: pathlib.Path) -> None:
    environment = create_project(cluster, queue, tmp_path)
    with subprocess.Popen([sys.executable, "-m", "django", "raftq_worker", "--slots=1"], cwd=tmp_path, env=environment) as worker:
        try:
            assert run(sys.executable, "-c", PROGRAM, cwd=tmp_path, env=environment) == "[]\n[1, 2]\n"
        finally:
            worker.terminate()
    assert worker.returncode == 0


def test_commit_callback_that_uses_a_client_follows_the_earlier_calls(
    cluster: Cluster, queue: str, tmp_path: pathlib.Path
) -> None:
    environment = create_project(cluster, queue, tmp_path)

    output = run(sys.executable, "-c", CALLBACKS, cwd=tmp_path, env=environment)

    assert output.splitlines() == ["1", "first second third"]

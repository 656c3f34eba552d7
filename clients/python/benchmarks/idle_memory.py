"""Compares the memory of eight idle slots of a small Django project in raftq and in Celery. Requires Linux, Django 6 and Celery.

    RAFTQ_BIN=target/release/raftq python clients/python/benchmarks/idle_memory.py

The figure is the proportional set size (PSS) of all processes of the worker, which counts each shared page once. Celery uses its
in-memory broker, so it loads no broker library.
"""

from __future__ import annotations

import os
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import raftq
from raftq.functions.prefork.watchdog import descendants
from raftq.testing import Node

SLOTS = 8
START_S = 300
# Lets each worker finish what it does after its children have started.
SETTLE_S = 3

FILES = {
    "settings.py": """
SECRET_KEY = "benchmark"
APPS = ["admin", "auth", "contenttypes", "sessions", "messages", "staticfiles"]
INSTALLED_APPS = [f"django.contrib.{name}" for name in APPS] + ["shop"]
ROOT_URLCONF = "shop.urls"
DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "shop.sqlite3"}}
STATIC_URL = "static/"
SILENCED_SYSTEM_CHECKS = [f"admin.E{number}" for number in (403, 408, 409, 410)]
""",
    "raftq_settings.py": """
from shop.settings import *
INSTALLED_APPS += ["raftq.django"]
TASKS = {"default": {"BACKEND": "raftq.django.backend.RaftqBackend"}}
""",
    "urls.py": """
from django.contrib import admin
from django.urls import path
urlpatterns = [path("admin/", admin.site.urls)]
""",
    "raftq_tasks.py": """
import pathlib, os
from django.tasks import task
from raftq.django import get_client

@task
def greet(): ...

@get_client().lifespan
def announce():
    pathlib.Path(f"ready/{os.getpid()}").touch()
    yield
""",
    "celery_tasks.py": """
import pathlib, os
from celery import Celery, signals
app = Celery(broker="memory://")

@app.task
def greet(): ...

@signals.worker_process_init.connect
def announce(**_):
    pathlib.Path(f"ready/{os.getpid()}").touch()
""",
}
RAFTQ = ["django", "raftq_worker", "--import", "shop.raftq_tasks", "--slots", str(SLOTS)]
#: The settings module and the command of each worker.
WORKERS = {
    "Celery": ("shop.settings", ["celery", "--app", "shop.celery_tasks", "--quiet", "worker", "--concurrency", str(SLOTS)]),
    "raftq --preload": ("shop.raftq_settings", [*RAFTQ, "--preload"]),
    "raftq": ("shop.raftq_settings", RAFTQ),
}


def pss_kb(pid: int) -> int:
    lines = Path(f"/proc/{pid}/smaps_rollup").read_text().splitlines()
    return next(int(line.split()[1]) for line in lines if line.startswith("Pss:"))


def measure_mb(node: Node, settings: str, command: list[str]) -> float:
    environment = {**os.environ, "RAFTQ_SERVER": node.address, "DJANGO_SETTINGS_MODULE": settings}
    environment["PYTHONPATH"] = str(Path(raftq.__file__).resolve().parents[1])
    with tempfile.TemporaryDirectory() as directory:
        project = Path(directory)
        (project / "ready").mkdir()
        (project / "shop").mkdir()
        for name, text in FILES.items():
            (project / "shop" / name).write_text(text)

        with subprocess.Popen([sys.executable, "-m", *command], cwd=project, env=environment) as worker:
            try:
                deadline = time.monotonic() + START_S
                while len(os.listdir(project / "ready")) < SLOTS:
                    if worker.poll() is not None or time.monotonic() > deadline:
                        sys.exit(f"cannot start {' '.join(command)}: see its output above")
                    time.sleep(0.1)

                time.sleep(SETTLE_S)
                return sum(map(pss_kb, {worker.pid, *descendants(worker.pid)})) / 1024
            finally:
                worker.terminate()


def main() -> None:
    with Node() as node:
        sizes = {name: measure_mb(node, *worker) for name, worker in WORKERS.items()}
    for name, size in sizes.items():
        print(f"{name:16} {size:5.0f} MiB  {size / sizes['Celery']:.2f} times Celery's")


if __name__ == "__main__":
    main()

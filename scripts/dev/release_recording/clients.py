"""Records `clients.tar.gz`: one killed node with the work that the release's client libraries have left waiting.

clients/conformance/tests/test_released_workflows.py and clients/python/tests/test_released_workflows.py continue that work
with today's clients, and depend on these names and values.
"""

from __future__ import annotations

import contextlib
import json
import pathlib
import shutil
import subprocess
import sys
from collections.abc import Iterator
from typing import Any

import local_cluster

from .cluster import FORMED, PRIVATE_HOST, Cluster, fixed_directory

HOST = "127.0.0.33"
#: The first release whose clients have undos.
FIRST_RELEASE = "71a590e"
#: The errors of steps can contain the paths of the clients' sources.
SOURCE = pathlib.Path("/tmp/raftq-released-source")
#: The last release whose handlers compensated in their own steps, and the last level at which nodes served its workers.
COMPENSATING_RELEASE = "c0f1c4f"
COMPENSATING_LEVEL = 16
COMPENSATING_CODE = """
import raftq

client = raftq.Client()

@client.task("trip", queue="trips", compensate_on_cancel=True)
def trip():
    task = raftq.current_task()
    try:
        for item in ("flight", "hotel"):
            task.step(f"book-{item}", str.upper, item)
        task.wait_for("approval")
    except raftq.StepFailed:
        task.using(compensation=True).step("unbook-hotel", str, "hotel")
        task.using(compensation=True).wait_for("confirmation")
        task.using(compensation=True).step("unbook-flight", str, "flight")
        raise
"""

Json = dict[str, Any]


def record(program: pathlib.Path, folder: pathlib.Path, commit: str) -> None:
    cluster = Cluster(program, folder, HOST, nodes=(1,))
    try:
        cluster.start_at(FORMED)
        answers: Json = {"feature_level": cluster.level(), "workflows": {}}
        with released_source(commit) as source:
            for client, script in driver_scripts(source).items():
                command = json.loads(subprocess.run(script, check=True, stdout=subprocess.PIPE).stdout)
                answers["workflows"][client] = leave_workflows(cluster, client, command)
            answers["shop"] = leave_functions(cluster, source / "clients/python/src")
        if cluster.level() == COMPENSATING_LEVEL:
            with released_source(COMPENSATING_RELEASE) as source:
                answers["compensating"] = leave_compensations(cluster, source / "clients/python/src")

        answers["schedules"] = cluster.get("/v1/schedules")["schedules"]
        answers["stopped_at"] = cluster.now_ms()
    finally:
        cluster.close()
    (folder / "answers.json").write_text(json.dumps(answers, indent=1, sort_keys=True))
    shutil.copy(pathlib.Path(__file__).with_name("shop.py"), folder)


@contextlib.contextmanager
def released_source(commit: str) -> Iterator[pathlib.Path]:
    with fixed_directory(SOURCE):
        archive = subprocess.run(["git", "archive", commit], cwd=local_cluster.ROOT, check=True, stdout=subprocess.PIPE)
        subprocess.run(["tar", "-x", "-C", SOURCE], input=archive.stdout, check=True)
        yield SOURCE


def driver_scripts(source: pathlib.Path) -> dict[str, list[str]]:
    """Returns the commands that build the conformance drivers."""
    scripts = {script.parent.name: [str(script)] for script in sorted(source.glob("clients/*/conformance-driver"))}
    return {
        "python": [f"{source}/clients/conformance/python/conformance-driver", f"{source}/clients/python", "driver.py"],
        **scripts,
    }


@contextlib.contextmanager
def running(cluster: Cluster, command: list[str], **variables: str) -> Iterator[subprocess.Popen[str]]:
    """Runs a client of the cluster, and then stops it as a deploy does."""
    environment = {**local_cluster.clean_environment(), "RAFTQ_SERVER": cluster.servers, **variables}
    with subprocess.Popen(
        [*PRIVATE_HOST, *command], env=environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    ) as process:
        try:
            yield process
        finally:
            process.terminate()
            process.wait()


def ask(driver: subprocess.Popen[str], op: str, **fields: object) -> Any:
    assert driver.stdin and driver.stdout
    print(json.dumps({"id": 1, "op": op, **fields}), file=driver.stdin, flush=True)
    response = next(message for message in map(json.loads, driver.stdout) if "event" not in message)
    if "ok" not in response:
        raise SystemExit(f"cannot {op}: {response}")
    return response["ok"]


def programs(client: str) -> dict[str, list[Json]]:
    """Returns the instructions of each story, for the drivers' handler `workflow`."""

    def step(name: str, **fields: object) -> Json:
        return {"run": name, "result": name, "undo": {}, **fields}

    def child(name: str, *instructions: Json, queue: str = client) -> Json:
        return {"all": name, "jobs": [{"kind": "workflow", "queue": queue, "args": instructions}]}

    reserve, charge, book = step("reserve"), step("charge"), step("book")
    approval, ship = {"wait": "approval"}, {"run": "ship", "result": "ship"}
    race = {"race": [child("quote", queue="unserved") | {"undo": {}}, {"sleep": "deadline", "ms": 1}]}
    stories = {
        "steps": [reserve, {"changed": "payment", "then": [charge]}, approval, ship],
        "finished child": [reserve, child("flight", book), child("hotel", book) | {"undo": {}}, approval, ship],
        "waiting child": [reserve, child("trip", charge, child("flight", book, approval)), ship],
        "failed step": [reserve, step("charge", fail="permanent", catch=True), approval, ship],
        "abandoned step": [reserve, race, approval, ship],
    }
    if client in ("python", "typescript"):
        stories["before continuation"] = [reserve, approval, {"continue": [charge, {"continue": [ship]}]}]
        stories["continuation"] = [reserve, {"continue": [charge, approval, {"continue": [ship]}]}]
        stories["continued child"] = [reserve, child("trip", book, {"continue": [charge, approval]}), ship]
    return stories


def leave_workflows(cluster: Cluster, client: str, command: list[str]) -> Json:
    """Leaves each story waiting three times. The third copy is canceled once no worker can run its undos."""
    with running(cluster, command, CONFORMANCE_TIMEOUT_MS=str(local_cluster.TIMEOUT_S * 1000)) as driver:
        ask(driver, "work", queue=client, slots=1, grace_ms=60_000)
        workflows: Json = {}
        for story, program in programs(client).items():
            spec = {"kind": "workflow", "queue": client, "args": program}
            jobs = {copy: ask(driver, "submit", job=spec)["job"] for copy in ("approved", "canceled", "undoing")}
            workflows[story] = {copy: wait_until_suspended(cluster, job, "approval") for copy, job in jobs.items()}

    for copies in workflows.values():
        cluster.verb(copies["undoing"]["job"], "cancel")
    return workflows


def wait_until_suspended(cluster: Cluster, job: int, step: str) -> Json:
    """Waits until the job and all that it waits for are suspended. Returns their IDs, and that of the job at `step`."""
    family: list[int] = []

    def is_suspended(member: int) -> bool:
        family.append(member)
        view = cluster.get(f"/v1/jobs/{member}")
        if view.get("continued_as"):
            return is_suspended(view["continued_as"])
        if view["status"] != "blocked":
            return False

        history = cluster.get(f"/v1/jobs/{member}/steps")
        if any(stored["name"] == step and stored["status"] == "waiting" for stored in history["steps"]):
            return True
        return bool(history["children"]) and is_suspended(history["children"][-1]["id"])

    def probe() -> bool:
        family.clear()
        return is_suspended(job)

    cluster.until(f"job {job} waits at {step}", probe)
    return {"job": job, "waiter": family[-1], "family": family}


def leave_functions(cluster: Cluster, library: pathlib.Path) -> Json:
    """Runs a worker of `shop.py` that creates the schedules, and serves only the workflows."""
    shutil.copy(pathlib.Path(__file__).with_name("shop.py"), library)
    variables = {"PYTHONPATH": str(library), "SHOP_LEDGER": str(cluster.directory / "ledger")}
    with running(
        cluster, [sys.executable, "-c", "import json, shop; print(json.dumps(shop.leave_work()))"], **variables
    ) as caller:
        assert caller.stdout
        work: Json = json.load(caller.stdout)

    with running(cluster, [sys.executable, "-m", "raftq", "worker", "shop", "--queue", "orders,periodic"], **variables):
        work["orders"] = {name: wait_until_suspended(cluster, job, "approval") for name, job in work["orders"].items()}
        cluster.until("the schedules exist", lambda: len(cluster.get("/v1/schedules")["schedules"]) == 2)

    names = [schedule["name"] for schedule in cluster.get("/v1/schedules")["schedules"]]
    for name in names:
        cluster.call("POST", f"/v1/schedules/{name}/run", {})
    return work | {"runs": {name: cluster.get(f"/v1/schedules/{name}")["runs"][-1]["job"] for name in names}}


def leave_compensations(cluster: Cluster, library: pathlib.Path) -> list[int]:
    """Returns three waiting jobs, and two whose compensations are open."""
    (library / "tasks.py").write_text(COMPENSATING_CODE)
    with running(cluster, [sys.executable, "-m", "raftq", "worker", "tasks"], PYTHONPATH=str(library)):
        jobs = cluster.submit(*[{"queue": "trips", "kind": "python:trip", "args": {"function": "trip"}}] * 5)
        for job in jobs:
            wait_until_suspended(cluster, job, "approval")
        for job in jobs[3:]:
            cluster.verb(job, "cancel")
            wait_until_suspended(cluster, job, "confirmation")
    return jobs

"""Runs the code in the tables of docs/about/migrating-from-job-queues.md on a node."""

from __future__ import annotations

import os
import re
import shlex
import subprocess
from collections.abc import Iterator
from contextlib import suppress
from typing import Any

import pytest
from conftest import eventually
from local_cluster import ROOT, binary, clean_environment

import raftq
from raftq.testing import Node

PAGE = (ROOT / "docs/about/migrating-from-job-queues.md").read_text()
ROWS = [line.strip("|").split(" | ") for line in PAGE.splitlines() if line.startswith("| ")]
#: Needs a second node. The cluster's own tests transfer leadership.
TRANSFER = "raftq cluster transfer 2"


def code_for(feature: str, position: int = 0) -> str:
    """Returns raftq's equivalent of a feature in the first column."""
    (row,) = (row for row in ROWS if f"`{feature}`" in row[0])
    return str(re.findall("`(.+?)`", "".join(row[1:]))[position])


def run_command(node: Node, command: str) -> str:
    environment = {**clean_environment(), "RAFTQ_SERVER": node.address, "XDG_CONFIG_HOME": os.devnull}
    done = subprocess.run([binary(), *shlex.split(command)[1:]], env=environment, capture_output=True, text=True, check=False)
    assert done.returncode == 0, f"{command}: {done.stderr}"
    return done.stdout


class Application:
    """The names that the tables use."""

    def __init__(self, node: Node) -> None:
        self.client = node.client()
        self.attempts = 0
        self.names: dict[str, Any] = {"raftq": raftq, "client": self.client, "names": ["ann", "bob"], "url": "a,b"}
        self.names["send"] = self.client.task("tasks:send", queue="mail")(lambda name: f"sent to {name}")
        self.names["fetch"] = self.client.task("fetch")(lambda url: url)
        self.names["parse"] = self.client.task("parse")(lambda text: text.split(","))

    def evaluate(self, code: str) -> Any:
        return eval(code, self.names)

    def define(self, decorator: str, body: str) -> raftq.Function[..., Any]:
        def function() -> Any:
            self.attempts += 1
            return exec(body, self.names) if body.startswith("raise") else self.evaluate(body)

        function.__qualname__ = f"function{len(self.client.functions)}"
        defined: raftq.Function[..., Any] = self.evaluate(decorator.removeprefix("@"))(function)
        return defined


@pytest.fixture
def shop(node: Node) -> Iterator[Application]:
    shop = Application(node)
    with shop.client:
        yield shop


def test_calls_do_what_their_originals_do(node: Node, shop: Application) -> None:
    client = shop.client
    chord = shop.define("client.task()", code_for("chord"))
    named = shop.define(code_for('@app.task(name="shop.send")'), code_for("self.request.id"))
    progress = shop.define(code_for("@app.task"), code_for("self.request.id", 1))
    dependent = shop.define("client.task()", f"[job.result for job in {code_for('depends_on', 1)}]")
    periodic = shop.define(code_for("celery beat"), "'ran'")

    with node.worker(client):
        assert shop.evaluate(code_for("result.get(timeout=60)")) == "sent to ann"
        assert [job.wait(60).result for job in shop.evaluate(code_for("group(...)"))] == ["sent to ann", "sent to bob"]
        assert shop.evaluate(code_for("chain(fetch.s(url), parse.s())")).get(60) == ["a", "b"]
        assert chord.delay().get(60) == ["sent to ann", "sent to bob"]
        assert (pending := named.delay()).get(60) == pending.id
        assert progress.delay().job.wait(60).fields["progress"] == "half"

        shop.names.update(first=shop.evaluate(code_for("apply_async(countdown=60)")), dependent=dependent)
        after = shop.evaluate(f"dependent{code_for('depends_on')}.delay()")
        assert shop.names["first"].state == "scheduled"
        node.advance(60)
        assert after.get(60) == ["sent to ann"]

        run_command(node, code_for("celery beat", 1))
        assert [client.run_schedule(name).wait(60).result for name in (periodic.name, "greet")] == ["ran", "sent to ann"]


@pytest.mark.parametrize(
    ("decorator", "body", "attempts"),
    [
        (code_for("Retry(max=3)"), "raise LookupError", 4),
        (code_for("Retry(max=3)"), f"raise {code_for('Retry(max=3)', 1)}", 1),
        (code_for("autoretry_for"), "raise ConnectionError", 4),
        (code_for("autoretry_for"), "raise LookupError", 1),
        (code_for("self.retry(countdown=60)"), code_for("self.retry(countdown=60)", 1), 4),
        (code_for("self.retry(countdown=60)"), "raise LookupError", 1),
    ],
)
def test_failing_function_has_the_attempts_of_its_original(
    node: Node, shop: Application, decorator: str, body: str, attempts: int
) -> None:
    function = shop.define(decorator, body)
    with node.worker(shop.client):
        pending = function.delay()
        node.wait_until_idle()
        while pending.state == "retrying":
            node.advance(3600)
            node.wait_until_idle()
    assert (pending.state, shop.attempts) == ("failed", attempts)


def test_options_and_retention_take_effect(node: Node, shop: Application) -> None:
    shop.names["mark_failed"] = shop.define("client.task(name='handler', kind='handler')", "1")
    features = ("expires", "rate_limit", "time_limit", "ignore_result", "link_error")
    expiring, limited, timed, removed, handled = (shop.define(code_for(feature), "1") for feature in features)
    assert shop.evaluate(code_for("task_time_limit")).task("any")(print).spec()["timeout_s"] == 60
    run_command(node, code_for("result_expires"))

    expired = expiring.delay()
    handled.using(expire_ms=1).delay()
    node.advance(61)
    with node.worker(shop.client):
        jobs = [function.delay() for function in (limited, timed, removed)]
        assert [job.get(60) for job in jobs] == [1, 1, 1]
        with pytest.raises(raftq.JobFailed, match="expired"):
            expired.get(60)
        assert jobs[1].job.refresh().fields["ops"][0]["timeout_s"] == 60
        assert [limit["rate"] for limit in shop.client.limits()] == ["5/s"]
        eventually(lambda: shop.client.count(name="handler", state="succeeded"))
        node.advance(86_400)
        eventually(lambda: shop.client.count(state="succeeded", archived=True) == 0)


def test_autoarchive_takes_only_the_older_jobs(node: Node) -> None:
    client = node.client()
    client.submit(body="").cancel()
    node.advance(7 * 3600)
    recent = client.submit(body="").cancel()
    run_command(node, code_for("gnt-job autoarchive 21600"))
    assert list(client.jobs()) == [recent]


def test_every_command_succeeds(node: Node) -> None:
    commands = [code for row in ROWS for code in re.findall("`(raftq .+?)`", "".join(row[1:]))]
    client = node.client()
    client.submit(groups=["NAME"], body="")
    for command in commands:
        if command != TRANSFER and len(command.split()) > 2:
            with suppress(raftq.Drained):
                job = client.submit(queue="mail", body="")
            run_command(node, re.sub(r"\b17\b", str(job.id), command))

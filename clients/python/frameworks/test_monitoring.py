"""What the real OpenTelemetry and Sentry SDKs receive from a worker with child processes."""

from __future__ import annotations

import json
import os
import re
import subprocess
import sys
from contextlib import suppress
from typing import Any, NamedTuple

import pytest
from conftest import HERE, PATIENCE_S, running

import raftq
from raftq.testing import Node


class Observed(NamedTuple):
    jobs: dict[str, int]
    trace_id: str
    sentry_trace_id: str
    telemetry: dict[str, list[Any]]


@pytest.fixture(scope="module")
def observed(node: Node, tmp_path_factory: pytest.TempPathFactory) -> Observed:
    directory = tmp_path_factory.mktemp("telemetry")
    environment = {name: value for name, value in os.environ.items() if not name.startswith(("RAFTQ_", "SENTRY_", "OTEL_"))}
    environment.update(RAFTQ_SERVER=node.address, TELEMETRY=str(directory))
    submit = [sys.executable, "-c", "import observed; observed.submit()"]
    jobs, *trace_ids = json.loads(subprocess.check_output(submit, cwd=HERE, env=environment, timeout=PATIENCE_S))

    with running("-m", "raftq", "worker", "observed", "--slots", "1", "--preload", env=environment), node.client() as client:
        for job in jobs.values():
            with suppress(raftq.JobFailed):
                client.job(job).wait(PATIENCE_S)

    processes = [json.loads(file.read_text()) for file in directory.iterdir()]
    return Observed(
        jobs, *trace_ids, {name: [record for process in processes for record in process[name]] for name in processes[0]}
    )


def attempts(observed: Observed, how: str) -> list[Any]:
    job = str(observed.jobs[how])
    return [span for span in observed.telemetry["spans"] if span["attributes"].get("messaging.message.id") == job]


def test_opentelemetry_continues_the_trace_through_a_producer_span(observed: Observed) -> None:
    spans = {span["context"]["span_id"]: span for span in observed.telemetry["spans"]}
    assert {span["context"]["trace_id"] for span in spans.values()} == {observed.trace_id}
    span = next(span for span in spans.values() if span["name"] == "query")
    ancestors = []
    while span := spans.get(span["parent_id"]):
        ancestors.append((span["name"], span["kind"].removeprefix("SpanKind.")))
    assert ancestors == [("process act", "CONSUMER"), ("create act", "PRODUCER"), ("request", "INTERNAL")]


@pytest.mark.parametrize(
    ("how", "reason", "error"),
    [("raise", "ZeroDivisionError", "ZeroDivisionError"), ("hang", "time", "TimeoutError"), ("kill", "signal", "Fail")],
)
def test_failed_attempt_gives_one_error_span_and_one_sentry_event(observed: Observed, how: str, reason: str, error: str) -> None:
    (span,) = attempts(observed, how)
    assert span["status"]["status_code"] == "ERROR"
    assert span["attributes"]["error.type"] == reason
    assert [event["attributes"]["exception.type"].rpartition(".")[2] for event in span["events"]] == [error]

    (event,) = [event for event in observed.telemetry["events"] if str(event["tags"]["raftq.job_id"]) == str(observed.jobs[how])]
    assert event["exception"]["values"][-1]["type"] == error
    assert event["level"] == "error"
    assert event["transaction"] == "act"
    assert event["tags"]["raftq.reason"] == reason
    assert event["contexts"]["trace"]["trace_id"] == observed.sentry_trace_id
    assert [crumb["message"] for crumb in event["breadcrumbs"]["values"]] == ([] if how == "kill" else [how])


def test_snooze_is_not_reported_as_an_error(observed: Observed) -> None:
    assert [span["status"]["status_code"] for span in attempts(observed, "snooze")] == ["UNSET", "UNSET"]
    assert len(observed.telemetry["events"]) == 3
    statuses = [span["status"] for span in observed.telemetry["sentry spans"] if span["name"] == "act"]
    assert sorted(statuses) == ["error", "error", "ok", "ok"]


def test_example_in_the_manual_runs() -> None:
    page = (HERE.parent / "python-integrations.md").read_text()
    (example,) = [block for block in re.findall(r"```python\n(.*?)```", page, re.DOTALL) if "instrument" in block]
    environment = {name: value for name, value in os.environ.items() if name != "SENTRY_DSN"}
    subprocess.run([sys.executable, "-c", example], env=environment, check=True, timeout=PATIENCE_S)

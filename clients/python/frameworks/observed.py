"""Functions with both monitoring SDKs. Each process buffers its telemetry in memory, and writes it to a file on exit."""

import atexit
import json
import os
import signal
import time
from typing import Any

import sentry_sdk
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import BatchSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter
from sentry_sdk.envelope import Envelope
from sentry_sdk.integrations.logging import LoggingIntegration

import raftq
import raftq.opentelemetry
import raftq.sentry

exporter = InMemorySpanExporter()
envelopes: list[Envelope] = []


class MemoryTransport(sentry_sdk.Transport):
    def capture_envelope(self, envelope: Envelope) -> None:
        envelopes.append(envelope)


# Registered first, so that it runs after the SDKs have flushed.
@atexit.register
def write_telemetry() -> None:
    items = [item for envelope in envelopes for item in envelope.items]
    telemetry = {
        "spans": [json.loads(span.to_json()) for span in exporter.get_finished_spans()],
        "events": [item.payload.json for item in items if item.type == "event"],
        "sentry spans": [span for item in items if item.type == "span" for span in item.payload.json["items"]],
    }
    # Version 2 sends transactions instead of spans.
    for event in (item.payload.json for item in items if item.type == "transaction"):
        status = event["contexts"]["trace"].get("status", "").removeprefix("internal_")
        telemetry["sentry spans"].append({"name": event["transaction"], "status": status})
    with open(os.path.join(os.environ["TELEMETRY"], f"{os.getpid()}.json"), "w") as file:
        json.dump(telemetry, file)


provider = TracerProvider()
provider.add_span_processor(BatchSpanProcessor(exporter, schedule_delay_millis=3_600_000))
sentry_sdk.init(
    "http://key@127.0.0.1:1/1",
    transport=MemoryTransport,
    traces_sample_rate=1,
    integrations=[LoggingIntegration(event_level=40)],
    auto_enabling_integrations=False,
)

client = raftq.Client()
raftq.opentelemetry.instrument(client, tracer_provider=provider)
raftq.sentry.instrument(client)


@client.task("act", queue="observed")
def act(how: str) -> Any:
    sentry_sdk.add_breadcrumb(message=how)
    with provider.get_tracer("shop").start_as_current_span("query"):
        pass

    if how == "snooze" and raftq.current_task().attempt == 1:
        raise raftq.Snooze(0)
    if how == "hang":
        time.sleep(600)
    if how == "kill":
        os.kill(os.getpid(), signal.SIGKILL)
    return 1 / 0 if how == "raise" else None


def submit() -> None:
    """Prints the job IDs and both trace IDs. The process that is killed has no earlier telemetry to lose."""
    start = sentry_sdk.start_transaction if sentry_sdk.VERSION.startswith("2.") else sentry_sdk.start_span
    with provider.get_tracer("shop").start_as_current_span("request") as span, start(name="request") as other:
        jobs = {how: act.delay(how).id for how in ("kill", "raise", "snooze")}
        jobs["hang"] = act.using(timeout_s=1, grace_s=60).delay("hang").id
        keyed = act.using(idempotency_key="observed", queue="unserved")
        assert keyed.delay("").id == keyed.delay("").id
    print(json.dumps([jobs, f"0x{span.get_span_context().trace_id:032x}", other.trace_id]))

import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { context, propagation, SpanKind, SpanStatusCode, trace } from "@opentelemetry/api";
import { InMemorySpanExporter, NodeTracerProvider, SimpleSpanProcessor } from "@opentelemetry/sdk-trace-node";
import { defineJob, Raftq, Snooze } from "raftq";
import { traceJobs, traceSubmissions } from "raftq/opentelemetry";
import { startCluster } from "./support/cluster.js";

const exporter = new InMemorySpanExporter();
new NodeTracerProvider({ spanProcessors: [new SimpleSpanProcessor(exporter)] }).register();
const tracer = trace.getTracer("application");
const spansNamed = (name) => exporter.getFinishedSpans().filter((span) => span.name === name);

let cluster;
before(async () => (cluster = await startCluster()));
after(() => cluster.stop());

function setUp(t, kind, handler) {
  const raftq = new Raftq({ servers: cluster.servers, timeoutMs: 60_000 }).use(traceSubmissions());
  t.after(() => raftq.close());
  const task = defineJob(kind);
  void raftq.worker({ concurrency: 2 }).use(traceJobs()).handle(task, handler).run();
  return { raftq, task };
}

test("submit_from_two_traces_in_one_batch_continues_each_trace", async (t) => {
  const { raftq, task } = setUp(t, "mail", () => ({
    traceId: trace.getActiveSpan().spanContext().traceId,
    tenant: propagation.getActiveBaggage().getEntry("tenant").value,
  }));
  const submitFor = (tenant) => {
    const parent = propagation.setBaggage(context.active(), propagation.createBaggage({ tenant: { value: tenant } }));
    return tracer.startActiveSpan("request", {}, parent, async (span) => {
      const job = await raftq.submit(task);
      assert.deepEqual(await job.result(), { traceId: span.spanContext().traceId, tenant });
    });
  };
  await Promise.all([submitFor("a"), submitFor("b")]);

  const producers = spansNamed("send mail").map((span) => [span.kind, span.spanContext().spanId]);
  const consumers = spansNamed("process mail").map((span) => [span.kind, span.parentSpanContext.spanId]);
  assert.equal(producers.length, 2);
  assert.deepEqual(consumers.sort(), producers.map(([, id]) => [SpanKind.CONSUMER, id]).sort());
  assert.ok(producers.every(([kind]) => kind === SpanKind.PRODUCER));
});

test("handle_job_from_another_language_uses_its_w3c_context", async (t) => {
  const { raftq } = setUp(t, "foreign", () => {
    const { traceId, traceState } = trace.getActiveSpan().spanContext();
    return [traceId, traceState.get("vendor")];
  });
  const traceId = "ab".repeat(16);
  const meta = { traceparent: `00-${traceId}-${"cd".repeat(8)}-01`, tracestate: "vendor=1", baggage: 17 };
  const untraced = new Raftq({ servers: cluster.servers, timeoutMs: 60_000 });
  t.after(() => untraced.close());
  const { id } = await untraced.submit(defineJob("foreign"), null, { meta });
  assert.deepEqual(await raftq.job(id).result(), [traceId, "1"]);
});

test("handle_failure_marks_the_span_but_snooze_does_not", async (t) => {
  const errors = [new Snooze(0), new Error("boom")];
  const { raftq, task } = setUp(t, "flaky", () => Promise.reject(errors.shift()));
  await assert.rejects((await raftq.submit(task)).result(), { code: "job_failed" });
  assert.deepEqual(
    spansNamed("process flaky").map((span) => span.status.code),
    [SpanStatusCode.UNSET, SpanStatusCode.ERROR],
  );
});

test("repeat_traced_call_with_an_idempotency_key_returns_the_same_job", async (t) => {
  const { raftq, task } = setUp(t, "keyed", () => null);
  const submitOne = async () => (await raftq.submit(task, null, { idempotencyKey: "one" })).id;
  const submitAll = async () => (await raftq.submitAll([task.with(null)], { idempotencyKey: "all" }))[0].id;
  assert.equal(await submitOne(), await submitOne());
  assert.equal(await submitAll(), await submitAll());
});

test("schedule_job_stores_no_trace_context", async (t) => {
  const { raftq, task } = setUp(t, "nightly", (_, job) => job.meta);
  await raftq.schedules.set("nightly", task.with(null), { cron: "@yearly" });
  assert.equal((await (await raftq.schedules.trigger("nightly")).result()).traceparent, undefined);
});

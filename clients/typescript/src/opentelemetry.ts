/** Tracing middleware. Only this entry point needs the application to have `@opentelemetry/api` installed. */

import { context, propagation, ROOT_CONTEXT, type Span, SpanKind, SpanStatusCode, trace } from "@opentelemetry/api";
import { isError, messageOf } from "./errors.js";
import type { SubmitMiddleware } from "./submit/draft.js";
import type { WorkerMiddleware } from "./worker/handler.js";
import { Snooze } from "./worker/outcomes.js";
import { originalErrorOf, RunEndedError } from "./workflow/errors.js";

const TRACER_NAME = "raftq";

/** Creates a producer span for each submission, and stores the span's context in the `meta` of each job. */
export function traceSubmissions(): SubmitMiddleware {
  return ({ operation, jobs, idempotencyKey }, next) => {
    // A schedule outlives the trace that created it, so each scheduled job starts a new trace.
    if (operation === "schedule") return next();

    const single = operation === "submit" ? jobs[0] : undefined;
    const attributes = {
      "messaging.system": "raftq",
      "messaging.operation.type": "send",
      ...(single
        ? { "messaging.destination.name": single.queue ?? "default" }
        : { "messaging.batch.message_count": jobs.length }),
    };
    const options = { kind: SpanKind.PRODUCER, attributes };
    return trace.getTracer(TRACER_NAME).startActiveSpan(`send ${single?.kind ?? "batch"}`, options, (span) => {
      // A repeated call has a new span ID, so the cluster would reject the call as a different request under the same key.
      if (idempotencyKey === undefined) for (const job of jobs) propagation.inject(context.active(), job.meta);
      return endAfter(span, next);
    });
  };
}

/** Runs each handler in a consumer span that continues the submitter's trace. */
export function traceJobs(): WorkerMiddleware {
  return (job, next) => {
    const carrier = Object.fromEntries(Object.entries(job.meta).filter(([, value]) => typeof value === "string"));
    const attributes = {
      "messaging.system": "raftq",
      "messaging.operation.type": "process",
      "messaging.destination.name": job.queue,
      "messaging.message.id": String(job.id),
      "raftq.attempt": job.attempt,
    };
    const parent = propagation.extract(ROOT_CONTEXT, carrier);
    const options = { kind: SpanKind.CONSUMER, attributes };
    return trace
      .getTracer(TRACER_NAME)
      .startActiveSpan(`process ${job.kind}`, options, parent, (span) => endAfter(span, next));
  };
}

async function endAfter<T>(span: Span, action: () => Promise<T>): Promise<T> {
  try {
    return await action();
  } catch (error) {
    const isSuspension = error instanceof RunEndedError && error.cause === undefined;
    const cause = error instanceof RunEndedError ? error.cause : originalErrorOf(error);
    if (!isSuspension && !(cause instanceof Snooze)) {
      span.recordException(isError(cause) ? cause : messageOf(cause));
      span.setStatus({ code: SpanStatusCode.ERROR, message: messageOf(cause) });
    }
    throw error;
  } finally {
    span.end();
  }
}

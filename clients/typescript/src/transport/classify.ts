/** Decides what the outcome of one try means for its call. */

import { RaftqError } from "../errors.js";
import { decodeJson, isRecord } from "../json.js";
import type { Call } from "./call.js";
import type { HttpFailure, HttpResponse } from "./http.js";

const RETRYABLE_CODES = ["not_leader", "no_leader", "busy", "timeout", "outcome_unknown", "internal"];
/** Retryable errors that come from a working cluster. */
const LEADER_CODES = ["busy", "no_space", "unavailable"];
const UNCERTAIN_CODES = ["outcome_unknown", "internal"];
/** Errors that the cluster stores under the idempotency key, which proves that no earlier try had another outcome. */
const STORED_CODES = [
  "conflict",
  "stale_lease",
  "not_claimed",
  "claimed",
  "not_cancelable",
  "canceling",
  "finished",
  "not_final",
  "aborted",
  "queue_full",
  "drained",
];

export type Verdict =
  | { type: "success"; body: unknown }
  | { type: "redirect"; leader: string; error: RaftqError }
  | { type: "unreachable"; error: RaftqError }
  | { type: "retry"; error: RaftqError; maybeApplied: boolean }
  /** The response came from another server, such as a proxy that has no route to the node. */
  | { type: "foreign"; error: RaftqError; maybeApplied: boolean }
  | { type: "final"; error: RaftqError; maybeApplied: boolean };

export function classify(call: Call, node: string, outcome: HttpResponse | HttpFailure): Verdict {
  if ("failure" in outcome) return classifyFailure(node, outcome);

  const { status, location, text } = outcome;
  const leader = status === 307 ? nodeOf(location) : undefined;
  if (leader !== undefined) {
    const message = `cannot reach the leader: ${node} redirects to ${leader}; check \`raftq cluster status\``;
    return { type: "redirect", leader, error: new RaftqError("no_leader", message) };
  }

  const body = decodeObject(text);
  if (body && (status < 300 || Array.isArray(body.results))) return { type: "success", body };
  const error = errorOf(body);
  if (error) {
    const retry = RETRYABLE_CODES.includes(error.code) || call.settings.retryCodes?.includes(error.code);
    return { type: retry ? "retry" : "final", error, maybeApplied: UNCERTAIN_CODES.includes(error.code) };
  }
  return classifyForeign(node, status);
}

/** Returns the error of a try that did not reach a cluster with a leader. A redirect proves neither that nor the opposite. */
export function outageCauseOf(verdict: Exclude<Verdict, { type: "redirect" }>): RaftqError | undefined {
  if (verdict.type === "success" || verdict.type === "final") return undefined;
  return LEADER_CODES.includes(verdict.error.code) ? undefined : verdict.error;
}

export function isStoredError(error: RaftqError): boolean {
  // Without details, `not_found` refers to the path rather than to a job or a schedule.
  return STORED_CODES.includes(error.code) || (error.code === "not_found" && Object.keys(error.details).length > 0);
}

function classifyForeign(node: string, status: number): Verdict {
  const details = { status };
  if (status === 413) {
    const message = `cannot send the request to ${node}: a proxy rejected it as too large; raise the proxy's body limit`;
    return { type: "final", error: new RaftqError("too_large", message, { details }), maybeApplied: false };
  }

  const message = `cannot read the response of ${node}: HTTP ${status} without a raftq body; check the address and any proxy`;
  // A gateway error is a broken connection behind the proxy.
  if (status >= 502 && status <= 504) {
    return { type: "retry", error: new RaftqError("timeout", message, { details }), maybeApplied: true };
  }
  const error = new RaftqError("unexpected_response", message, { details });
  return { type: "foreign", error, maybeApplied: status < 300 || status >= 500 };
}

function classifyFailure(node: string, { failure, connected, timedOut, address }: HttpFailure): Verdict {
  // An `AggregateError` for a host with several addresses has a code but no message.
  const cause = failure.message || String((failure as NodeJS.ErrnoException).code);
  // The kernel of a frozen node still accepts a connection, but its TLS handshake never ends.
  if (timedOut && (connected || address !== undefined)) {
    const message = `cannot get a response from ${node}: the node accepted the connection, but is slow (${cause})`;
    return { type: "retry", error: new RaftqError("timeout", message, { cause: failure }), maybeApplied: connected };
  }
  if (connected) {
    const error = new RaftqError("timeout", `cannot get a response from ${node}: ${cause}`, { cause: failure });
    return { type: "retry", error, maybeApplied: true };
  }
  const message = `cannot connect to ${node}: ${cause}; check that the cluster is running, and check RAFTQ_SERVER and RAFTQ_CA`;
  return { type: "unreachable", error: new RaftqError("unreachable", message, { cause: failure }) };
}

function nodeOf(location: string | undefined): string | undefined {
  if (location === undefined || !URL.canParse(location)) return undefined;
  const { hostname, port, protocol } = new URL(location);
  return `${hostname}:${port || (protocol === "https:" ? 443 : 80)}`;
}

function decodeObject(text: string): Record<string, unknown> | undefined {
  try {
    const body = decodeJson(text);
    return isRecord(body) ? body : undefined;
  } catch {
    return undefined;
  }
}

function errorOf(body: Record<string, unknown> | undefined): RaftqError | undefined {
  if (!isRecord(body?.error)) return undefined;
  const { code, message, details } = body.error;
  if (typeof code !== "string") return undefined;
  return new RaftqError(code, typeof message === "string" ? message : code, {
    details: isRecord(details) ? details : {},
  });
}

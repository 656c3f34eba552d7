/** A logical request, and the interface through which the rest of the client sends requests. */

import { createHash } from "node:crypto";
import { RaftqError } from "../errors.js";
import { invalid } from "../validate.js";

const MAX_REQUEST_BYTES = 16 * 1024 * 1024;
/** Other keys are sent as digests. The cluster would take `order/17` for a counter, and a header cannot carry every text. */
const PLAIN_KEY = /^[!-.0-~]{1,200}$/;

export type Method = "GET" | "POST" | "PUT" | "PATCH" | "DELETE";

export interface CallSettings {
  /** JSON text. */
  body?: string | undefined;
  /** The caller's own idempotency key. */
  key?: string | undefined;
  /** The ID of the running job that sends a submission. */
  parentJob?: number | undefined;
  /** How long the server can hold the request as a long poll. */
  waitMs?: number;
  /** Codes to retry in addition to the codes that every call retries. */
  retryCodes?: readonly string[];
  /** The time limit of the first try. */
  firstTryMs?: number;
}

/** One request across all of its tries. After a call has expired, sending the call again resumes it with the same key. */
export class Call {
  key: string | undefined;
  /** Whether a try of this write might have been applied. */
  uncertain = false;
  /** The error of the first such try. */
  doubt: RaftqError | undefined;
  /** Whether the last send failed because its deadline passed, rather than because of a final response. */
  expired = false;
  /** Set when the caller needs only the response to a try that was already sent. */
  isUnwanted = false;

  constructor(
    readonly method: Method,
    readonly path: string,
    readonly settings: CallSettings = {},
  ) {
    const { body = "", key } = settings;
    // The server closes the connection during an oversized upload, which would look like an unknown outcome.
    const bytes = Buffer.byteLength(body);
    if (bytes > MAX_REQUEST_BYTES) {
      throw new RaftqError("too_large", `cannot send ${bytes} bytes: the limit is 16 MiB; store large data elsewhere`);
    }
    if (key === "") throw invalid("idempotencyKey", "expected a text that is not empty");
    this.key = key === undefined || PLAIN_KEY.test(key) ? key : createHash("sha256").update(key).digest("hex");
  }

  get isWrite(): boolean {
    return this.method !== "GET";
  }

  /** Whether a further try is pointless, because the call is unwanted and no earlier try was applied. */
  get isAbandoned(): boolean {
    return this.isUnwanted && !this.uncertain;
  }
}

/** An unbroken series of tries without a response from a cluster that has a leader. */
export interface Outage {
  /** A `monotonicNow()` time. */
  readonly since: number;
  readonly cause: RaftqError;
}

export interface Transport {
  readonly outage?: Outage | undefined;
  /** The addresses that the cluster has listed most recently. Each change replaces the array. */
  readonly members?: readonly string[];
  /** The cluster to which the members belong. */
  readonly cluster?: string | undefined;
  learnMembers?(members: readonly string[], cluster: string | undefined): void;
  /** Whether any server has accepted a connection yet, which tells an outage from a wrong address. */
  readonly hasConnected: boolean;
  /** Retries `call` until `deadline`, a `monotonicNow()` time, and returns the decoded response body. */
  send(call: Call, deadline: number, signal?: AbortSignal): Promise<unknown>;
  close(): void;
}

/** Returns the per-item results of a batch response, after checking that no item is missing. */
export function resultsOf<Result>(response: unknown, count: number): Result[] {
  const { results } = response as { results?: Result[] };
  if (Array.isArray(results) && results.length === count) return results;
  throw new RaftqError(
    "unexpected_response",
    `cannot read the response: expected ${count} results; check the servers option`,
  );
}

/** Sends a request to any JSON route. */

import type { Api } from "./api.js";
import { encodeJson, isRecord } from "./json.js";
import { Call, type Method } from "./transport/call.js";
import type { CallOptions } from "./transport/options.js";
import { checkOptionNames, invalid } from "./validate.js";
import { errorFromWire, type WireError } from "./wire.js";

const METHODS: readonly Method[] = ["GET", "POST", "PUT", "PATCH", "DELETE"];
const VALID_PATH = /^\/[\x21-\x7e]*$/;
const JOB_WAIT_ROUTE = /^\/v1\/jobs\/\d+\/wait$/;
const DEFAULT_JOB_WAIT_MS = 30_000;
const MAX_WAIT_MS = 60_000;

type Query = Readonly<Record<string, string | number | boolean | undefined>>;

export interface RequestOptions extends CallOptions {
  /** Query parameters, which the client encodes. */
  query?: Query | undefined;
  /** A JSON value, with the field names of the HTTP API. */
  body?: unknown;
  /** Makes a write safe to repeat for 15 minutes. The client's own retries are always safe. */
  idempotencyKey?: string | undefined;
}

export async function sendRequest(api: Api, method: Method, path: string, options: RequestOptions): Promise<unknown> {
  checkOptionNames(options, ["query", "body", "idempotencyKey", "signal"]);
  if (!METHODS.includes(method)) throw invalid("method", `expected one of ${METHODS.join(", ")}`);
  if (typeof path !== "string" || !VALID_PATH.test(path)) {
    throw invalid("path", "expected a path such as /v1/queues; encode names with encodeURIComponent");
  }
  if (method === "GET" && options.body !== undefined) throw invalid("body", "a GET request has no body; use query");

  const { query = {}, body = method === "GET" || method === "DELETE" ? undefined : {}, idempotencyKey } = options;
  const target = withQuery(path, query);
  const call = new Call(method, target, {
    body: body === undefined ? undefined : encodeJson(body, "body"),
    key: idempotencyKey,
    waitMs: longPollMs(target, body),
  });

  const response = await api.send<{ results?: unknown; error?: WireError }>(call, options.signal);
  // The rejection of a single job has `results` like a batch, but is the error of the whole request.
  if (response.results && response.error) throw errorFromWire(response.error);
  return response;
}

/** @internal */
export function withQuery(path: string, query: Query): string {
  const parameters = new URLSearchParams();
  for (const [name, value] of Object.entries(query)) if (value !== undefined) parameters.append(name, String(value));
  const text = parameters.toString();
  return text === "" ? path : `${path}${path.includes("?") ? "&" : "?"}${text}`;
}

/** How long the node can hold the request, which must not count as a timeout. The node rejects an invalid value. */
function longPollMs(target: string, body: unknown): number {
  const [route = "", ...query] = target.split("?");
  const parameters = new URLSearchParams(query.join("?"));
  const requested = JOB_WAIT_ROUTE.test(route)
    ? (parameters.get("timeout_ms") ?? DEFAULT_JOB_WAIT_MS)
    : (parameters.get("wait_ms") ?? (isRecord(body) ? body.wait_ms : 0));
  return Number(requested) > 0 ? Math.min(Number(requested), MAX_WAIT_MS) : 0;
}

// Requests to the node that served this page, and JSON whose numbers keep their digits.

/** The message of an error of the API, with the page's name for the remedy of a drain. */
export const errorText = ({ code, message }) =>
  code === "drained"
    ? message.replace(/wait for (undrain|`raftq drain off`)/, 'an administrator can select "Accept jobs" in the Cluster view')
    : message;

/** The node answered that it will not do it. `code` is for programs, the message is for people. */
export class Refusal extends Error {
  constructor(error, status) {
    super(error ? errorText(error) : `the server responded with status ${status}`);
    this.code = error?.code;
    this.details = error?.details;
    this.status = status;
  }
}

/** The node did not answer. */
export class NoAnswer extends Error {}

// The node may take this long for a read. A node that is frozen does not answer at all, so the browser waits a bit longer.
const READ_MS = 8000, WRITE_MS = 10000, SPARE_MS = 2000;
// These errors leave open whether this try or an earlier one was applied. A proxy's error has no code.
const UNDECIDED_CODES = [undefined, "outcome_unknown", "internal", "timeout", "no_leader", "not_leader", "busy", "unavailable", "unauthorized"];

/** Where "yesterday" and "06:10" in a filter are read. */
export const OWN_ZONE = Intl.DateTimeFormat().resolvedOptions().timeZone;

// How far the node's clock is ahead of this browser's. Dates in headers have whole seconds, so small differences are ignored.
let clockAhead = 0;
export const now = () => Date.now() + clockAhead;

// A number that JavaScript would write differently becomes a string behind a mark that no user's text can contain.
const MARK = `\ufdd0${crypto.getRandomValues(new Uint32Array(3)).join("-")}:`;
const TOKENS = /"(?:[^"\\]|\\.)*"|-?\d+(?:\.\d+)?(?:[eE][-+]?\d+)?/g;
const keepDigits = token => token[0] !== '"' && String(Number(token)) !== token ? `"${MARK}${token}"` : token;
const isMarked = value => typeof value === "string" && value.startsWith(MARK);

/** JSON text of a value from `ask`, with the digits that the node sent. */
export const jsonText = (value, indent = 2) =>
  (JSON.stringify(value, null, indent) ?? "").replaceAll(new RegExp(`"${MARK}([^"]*)"`, "g"), "$1");
/** A value from `ask` as text: a string as it is, anything else as JSON. */
export const plain = value => typeof value === "string" && !isMarked(value) ? value : jsonText(value, 0);
/** A value from `ask` as a number. */
export const number = value => Number(isMarked(value) ? value.slice(MARK.length) : value);

/** Returns the URL of an API path. It is relative to the page, which a proxy can serve under a prefix. */
export const urlOf = path => `.${path}`;

/** Parses JSON like `ask`, preserving the digits of numbers. */
export const parseJson = text => JSON.parse(text.replace(TOKENS, keepDigits));

/** Returns whether a request reached no node. A proxy responds in the node's place, but without an error code. */
export const isOutage = error => error instanceof NoAnswer || (error instanceof Refusal && !error.code && error.status >= 500);

// A dialog that is submitted again after an unknown outcome repeats its key, so that the node applies the write only once.
const unansweredKeys = new Map();
export const forgetUnansweredWrites = () => unansweredKeys.clear();

function idempotencyKey(request) {
  const key = crypto.getRandomValues(new Uint32Array(4)).join("-");
  if (!document.querySelector("dialog[open]")) return key;
  if (!unansweredKeys.has(request)) unansweredKeys.set(request, key);
  return unansweredKeys.get(request);
}

export async function ask(path, method = "GET", body, { timeoutMs, isLocal } = {}) {
  const isRead = method === "GET", time = timeoutMs ?? (isRead ? READ_MS : WRITE_MS);
  const headers = { "raftq-forward": "1", "raftq-timeout-ms": String(time), "raftq-time-zone": OWN_ZONE };
  if (isLocal) headers["raftq-consistency"] = "local";
  if (body) headers["content-type"] = "application/json";
  const request = `${method} ${path} ${jsonText(body, 0)}`;
  if (!isRead) headers["idempotency-key"] = idempotencyKey(request);
  const sentAt = performance.now();
  let answer, text;
  try {
    answer = await fetch(urlOf(path), { method, headers, body: body && jsonText(body, 0), signal: AbortSignal.timeout(time + SPARE_MS) });
    text = await answer.text();
  } catch (error) {
    if (isRead && error.name === "TimeoutError") throw new NoAnswer(`the node did not respond within ${(time + SPARE_MS) / 1000} s`);
    throw new NoAnswer(isRead ? "cannot reach the node" : "the node did not respond, so the change may or may not have been applied");
  }
  const ahead = Date.parse(answer.headers.get("date")) - Date.now();
  clockAhead = Math.abs(ahead) > 3000 ? ahead : 0;
  let json;
  try {
    json = parseJson(text);
  } catch {
    throw new Refusal(null, answer.status);
  }
  // The node stores a final answer under the key, and would repeat a refusal even after its cause is gone.
  if (answer.ok || !UNDECIDED_CODES.includes(json.error?.code)) unansweredKeys.delete(request);
  if (answer.status === 401 && path !== "/v1/session") dispatchEvent(new CustomEvent("unauthorized", { detail: { ...json.error, sentAt } }));
  if (!answer.ok) throw new Refusal(json.error, answer.status);
  return json;
}

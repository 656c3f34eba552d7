/** Prepares error texts and log lines for the server's limits. */

import { inspect } from "node:util";
import { isError } from "../errors.js";

const MAX_TEXT_BYTES = 4_096;
const MAX_SUMMARY_BYTES = 500;
const ELLIPSIS = "...";

/** Returns at most `maxBytes` of valid UTF-8. Encoding replaces unpaired surrogates, which the server rejects. */
export function truncate(text: string, maxBytes = MAX_TEXT_BYTES): string {
  const bytes = Buffer.from(text.slice(0, maxBytes + 1));
  if (bytes.length <= maxBytes) return bytes.toString();
  let end = maxBytes - ELLIPSIS.length;
  while (isContinuationByte(bytes.readUInt8(end))) end -= 1;
  return bytes.toString("utf8", 0, end) + ELLIPSIS;
}

/**
 * Describes a thrown value with its stack and its chain of causes. Other properties of an error are omitted, because
 * the errors of HTTP libraries contain request headers with credentials.
 */
export function describeError(thrown: unknown): string {
  const chain = new Set([thrown]);
  try {
    for (const error of chain) if (isError(error) && error.cause !== undefined) chain.add(error.cause);
    return truncate([...chain].map(describeOne).join("\nCaused by: "));
  } catch {
    return "the handler threw a value that cannot be printed";
  }
}

/** Like `describeError`, but repeats the message at the end, because the cluster shows the last line as `error_line`. */
export function describeFailure(thrown: unknown): string {
  const text = describeError(thrown);
  if (!text.includes("\n")) return text;
  const [heading = ""] = text.split(/\n(?: +at |Caused by: )/, 1);
  const summary = truncate(heading.replace(/\s+/g, " ").trim(), MAX_SUMMARY_BYTES);
  return `${truncate(text, MAX_TEXT_BYTES - Buffer.byteLength(summary) - 1)}\n${summary}`;
}

function describeOne(thrown: unknown): string {
  if (!isError(thrown)) return typeof thrown === "string" ? thrown : inspect(thrown);
  const stack = thrown.stack ?? "";
  return stack !== "" && stack.includes(thrown.message) ? stack : `${thrown.name}: ${thrown.message}\n${stack}`;
}

function isContinuationByte(byte: number): boolean {
  return (byte & 0xc0) === 0x80;
}

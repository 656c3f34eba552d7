/** Prepares error texts and log lines for the server's limits. */

import { inspect } from "node:util";
import { isError } from "../errors.js";

const MAX_TEXT_BYTES = 4_096;
const MAX_SUMMARY_BYTES = 1_000;
/** Bounds the work for cyclic or huge groups of errors. The texts are truncated long before. */
const MAX_ERRORS = 100;
const ELLIPSIS = "...";
const UNPRINTABLE = "the handler threw a value that cannot be printed";

/** Returns at most `maxBytes` of valid UTF-8. Encoding replaces unpaired surrogates, which the server rejects. */
export function truncate(text: string, maxBytes = MAX_TEXT_BYTES): string {
  const bytes = Buffer.from(text.slice(0, maxBytes + 1));
  if (bytes.length <= maxBytes) return bytes.toString();
  let end = maxBytes - ELLIPSIS.length;
  while (isContinuationByte(bytes.readUInt8(end))) end -= 1;
  return bytes.toString("utf8", 0, end) + ELLIPSIS;
}

/**
 * Describes a thrown value with its stack, its causes and the members of a group. Other properties of an error are
 * omitted, because the errors of HTTP libraries contain request headers with credentials.
 */
export function describeError(thrown: unknown): string {
  const labels = new Map<unknown, string>([[thrown, ""]]);
  try {
    for (const error of labels.keys()) {
      if (!isError(error) || labels.size > MAX_ERRORS) continue;
      for (const member of membersOf(error)) if (!labels.has(member)) labels.set(member, "Including: ");
      if (error.cause !== undefined && !labels.has(error.cause)) labels.set(error.cause, "Caused by: ");
    }
    return truncate([...labels].map(([error, label]) => label + describeOne(error)).join("\n"));
  } catch {
    return UNPRINTABLE;
  }
}

/** Returns one line with the type and message of a thrown value, the members of a group, and the root cause. */
export function summarizeError(thrown: unknown): string {
  try {
    return truncate(summarize(thrown, new Set()), MAX_SUMMARY_BYTES);
  } catch {
    return UNPRINTABLE;
  }
}

/** Subclasses often keep the `name` of `Error`. */
export function typeOf(error: Error): string {
  return String(error.name === "Error" ? error.constructor.name || error.name : error.name);
}

function summarize(thrown: unknown, seen: Set<unknown>): string {
  seen.add(thrown);
  const heading = summarizeWithMembers(thrown, seen);

  let root = thrown;
  while (isError(root) && isError(root.cause) && !seen.has(root.cause) && seen.size < MAX_ERRORS) {
    root = root.cause;
    seen.add(root);
  }
  if (root === thrown || !isError(root)) return heading;

  const addsNothing = root.message !== "" && heading.includes(toOneLine(root.message)) && membersOf(root).length === 0;
  return addsNothing ? heading : `${heading} (caused by ${summarizeWithMembers(root, seen)})`;
}

function summarizeWithMembers(thrown: unknown, seen: Set<unknown>): string {
  if (!isError(thrown)) return toOneLine(describeOne(thrown));
  const members = membersOf(thrown).flatMap((member) =>
    seen.has(member) || seen.size >= MAX_ERRORS ? [] : [summarize(member, seen)],
  );
  return [typeOf(thrown), toOneLine(String(thrown.message)), members.join("; ")].filter(Boolean).join(": ");
}

function membersOf(error: Error): unknown[] {
  const { errors } = error as Partial<AggregateError>;
  const isGroup = error instanceof AggregateError || error.name === "AggregateError";
  return isGroup && Array.isArray(errors) ? errors.slice(0, MAX_ERRORS) : [];
}

function toOneLine(text: string): string {
  const lines = text.slice(0, MAX_TEXT_BYTES).split(/[\r\n]/);
  return lines
    .map((line) => line.trim())
    .filter(Boolean)
    .join(" ");
}

function describeOne(thrown: unknown): string {
  if (!isError(thrown)) return typeof thrown === "string" ? thrown : inspect(thrown);
  const stack = thrown.stack ?? "";
  return stack !== "" && stack.includes(thrown.message) ? stack : `${thrown.name}: ${thrown.message}\n${stack}`;
}

function isContinuationByte(byte: number): boolean {
  return (byte & 0xc0) === 0x80;
}

/** Prepares error texts and log lines for the server's limits. */

import { inspect } from "node:util";
import { isError } from "../errors.js";

const MAX_TEXT_BYTES = 4_096;
const ELLIPSIS = "...";

/** Returns at most 4,096 bytes of valid UTF-8. Encoding replaces unpaired surrogates, which the server rejects. */
export function truncate(text: string): string {
  const bytes = Buffer.from(text.slice(0, MAX_TEXT_BYTES + 1));
  if (bytes.length <= MAX_TEXT_BYTES) return bytes.toString();
  let end = MAX_TEXT_BYTES - ELLIPSIS.length;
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

function describeOne(thrown: unknown): string {
  if (!isError(thrown)) return typeof thrown === "string" ? thrown : inspect(thrown);
  const stack = thrown.stack ?? "";
  return stack !== "" && stack.includes(thrown.message) ? stack : `${thrown.name}: ${thrown.message}\n${stack}`;
}

function isContinuationByte(byte: number): boolean {
  return (byte & 0xc0) === 0x80;
}

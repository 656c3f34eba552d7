// Formats and highlights JSON. Numbers keep the digits that the server sent.

import { jsonText, parseJson, plain } from "./api.js";
import { h } from "./dom.js";

/** An array or object that fits in this many columns stays on one line. */
const LINE_WIDTH = 60;
/** Highlighting creates an element for each token, which is too slow for a longer text. */
const MAX_HIGHLIGHTED_LENGTH = 20_000;

const TOKEN = /("(?:[^"\\]|\\.)*":?|-?\d[\d.eE+-]*|true|false|null)/;

/**
 * Returns a block that displays a value from `ask`. A string is displayed without quotes and escapes.
 * @param {unknown} value
 */
export function jsonBlock(value) {
  if (isText(value)) return h("pre.json", { tabindex: "0" }, h("span.string", {}, value));
  const text = formatJson(value);
  // The pattern captures, so every second part is a token.
  const parts =
    text.length > MAX_HIGHLIGHTED_LENGTH
      ? text
      : text.split(TOKEN).map((part, index) => (index % 2 === 0 ? part : h(`span.${tokenClass(part)}`, {}, part)));
  return h("pre.json", { tabindex: "0" }, parts);
}

/**
 * @param {unknown} value A value from `ask`.
 * @returns {string}
 */
export function formatJson(value, indent = "") {
  if (typeof value === "string" && !isText(value)) return jsonText(value);
  if (value === null || typeof value !== "object") return JSON.stringify(value);
  const inner = `${indent}  `;
  const [open, close] = Array.isArray(value) ? "[]" : "{}";
  const items = Array.isArray(value)
    ? value.map((item) => formatJson(item, inner))
    : Object.entries(value).map(([key, item]) => `${JSON.stringify(key)}: ${formatJson(item, inner)}`);
  const line = open + items.join(", ") + close;
  if (items.length === 0 || indent.length + line.length <= LINE_WIDTH) return line;
  return `${open}\n${inner}${items.join(`,\n${inner}`)}\n${indent}${close}`;
}

/**
 * Parses JSON that the user typed into a value for `ask`.
 * @param {string} text
 */
export function parseTypedJson(text) {
  try {
    // `parseJson` also accepts malformed numbers, such as 007.
    JSON.parse(text);
  } catch (cause) {
    const detail = cause instanceof Error ? ` (${cause.message})` : "";
    throw new Error(`The value is not valid JSON${detail}. Text must be in double quotes.`, { cause });
  }
  return parseJson(text);
}

/**
 * `ask` represents a number that JavaScript would round as a marked string.
 * @param {unknown} value
 * @returns {value is string}
 */
export function isText(value) {
  return typeof value === "string" && plain(value) === value;
}

/** @param {string} token */
function tokenClass(token) {
  if (!token.startsWith('"')) return "literal";
  return token.endsWith(":") ? "key" : "string";
}

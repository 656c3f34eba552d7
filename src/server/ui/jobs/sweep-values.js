// The parameters and results of jobs, under the names that `raftq list --sort` uses, such as `result.loss`.
//
// Arguments and results are too large to read on every refresh. They are therefore read once per change of their
// job, and only a preview is retained.

import { plain } from "../shared/api.js";
import { shorten } from "../shared/dom.js";
import { batches, fetchJobs, idsOf } from "../shared/job-queries.js";
import { isText } from "../shared/json-view.js";

/** The server lists jobs only by ID or priority, so sorting reads all of them. */
export const MAX_SORTED_JOBS = 20_000;
/** A result that uses data as keys can have any number of them. */
const MAX_PREVIEWS = 100;
const JOBS_PER_REQUEST = 200;

const DECIMAL = /^[-+]?(\d+\.?\d*|\.\d+)(e[-+]?\d+)?$/i;

/** @typedef {{ text: string, isNumber: boolean, path: string }} Preview */
/** @typedef {{ column: string, value: unknown, path: string }} Cell `path` names the value in a filter. */

/** @type {Map<number, { changedAt: number, previews: Map<string, Preview> }>} */
const cache = new Map();

/**
 * @param {Pick<Job, "id">} job
 * @returns {Map<string, Preview>}
 */
export function previewsOf({ id }) {
  return cache.get(id)?.previews ?? new Map();
}

/** @param {Job[]} jobs With `changed_at`. */
export async function loadPreviews(jobs) {
  if (cache.size > 2 * MAX_SORTED_JOBS) cache.clear();

  const outdated = jobs.filter((job) => cache.get(job.id)?.changedAt !== job.changed_at);
  for (const batch of batches(idsOf(outdated), JOBS_PER_REQUEST)) {
    for (const job of await fetchJobs(batch, "id,changed_at,params,arguments,outcome")) {
      const cells = cellsOf(job).slice(0, MAX_PREVIEWS);
      const previews = new Map(cells.map((cell) => [cell.column, preview(cell)]));
      cache.set(job.id, { changedAt: job.changed_at, previews });
    }
  }
}

/**
 * Returns the job's values by column.
 * @param {Pick<Job, "params" | "arguments" | "outcome">} job
 */
export function valuesOf(job) {
  return new Map(cellsOf(job).map(({ column, value }) => [column, value]));
}

/**
 * Returns the column of a `sort` parameter such as `-result.loss`, or `undefined` for any other order.
 * @param {string | null} sort
 */
export function sortedColumn(sort) {
  return /^-?((?:params|result)(?:\..*)?)$/s.exec(sort ?? "")?.[1];
}

/**
 * Sorts like `raftq list --sort`: numbers, including text that reads as one, then other text, then missing values.
 * @template Row
 * @param {Row[]} rows
 * @param {string} sort
 * @param {(row: Row, column: string) => string | undefined} textOf
 */
export function sortRows(rows, sort, textOf) {
  const column = sortedColumn(sort) ?? "";
  const direction = sort.startsWith("-") ? -1 : 1;

  const keyed = rows.map((row) => {
    const text = textOf(row, column);
    if (text === undefined) return { row, rank: 2, value: 0 };
    return DECIMAL.test(text) ? { row, rank: 0, value: Number(text) } : { row, rank: 1, value: text };
  });
  keyed.sort((a, b) => a.rank - b.rank || direction * (Number(a.value > b.value) - Number(a.value < b.value)));
  return keyed.map(({ row }) => row);
}

/**
 * Names each column after its key, such as `lr`, or `params.lr` if another column has the same name.
 * @param {string[]} columns
 */
export function headings(columns) {
  const short = columns.map((column) => column.slice(column.indexOf(".") + 1));
  return short.map((name, index) => (short.indexOf(name) === short.lastIndexOf(name) ? name : columns[index]));
}

/**
 * A function's arguments stand in for parameters, as in Python's `map`.
 * @param {Pick<Job, "params" | "arguments" | "outcome">} job
 */
function cellsOf(job) {
  return [
    ...flatten("params", job.params ?? job.arguments, "params"),
    ...flatten("result", job.outcome?.result, "result"),
  ];
}

/**
 * @param {string} column
 * @param {unknown} wrapped
 * @param {string} wrappedPath
 * @returns {Cell[]}
 */
function flatten(column, wrapped, wrappedPath) {
  const value = unwrap(wrapped);
  const path = value === wrapped ? wrappedPath : `${wrappedPath}.value`;
  if (value === null || value === undefined) return [];
  if (!isRecord(value)) return [{ column, value, path }];
  return Object.entries(value).flatMap(([key, member]) => flatten(`${column}.${key}`, member, `${path}.${key}`));
}

/**
 * The Python client wraps a value that it has converted to JSON, such as a dataclass.
 * @param {unknown} value
 */
function unwrap(value) {
  return isRecord(value) && value.$raftq === "typed" ? value.value : value;
}

/**
 * @param {unknown} value
 * @returns {value is Record<string, unknown>}
 */
function isRecord(value) {
  return typeof value === "object" && value !== null && !Array.isArray(value);
}

/**
 * @param {Cell} cell
 * @returns {Preview}
 */
function preview({ value, path }) {
  const text = shorten(plain(value));
  return { text, isNumber: !isText(value) && DECIMAL.test(text), path };
}

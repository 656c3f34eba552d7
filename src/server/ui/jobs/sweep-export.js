// Downloads a list of jobs as the table that `raftq list --format csv` prints. A browser test compares the two.

import { plain } from "../shared/api.js";
import { h } from "../shared/dom.js";
import { fetchPage } from "../shared/job-queries.js";
import { headings, sortedColumn, sortRows, valuesOf } from "./sweep-values.js";

const FIRST_FIELDS = /** @type {const} */ (["id", "state", "name", "index"]);
const LAST_FIELDS = /** @type {const} */ (["run_ms", "error_line"]);
const MAX_COLUMNS = 2000;
const PAGE_SIZE = 1000;

const PADDING = String.raw`(?:(?![\t\n\r])[\s\p{Cc}"])*`;
/** Where a spreadsheet would start a formula. It can also split a cell at a separator other than the comma. */
const FORMULA_START = new RegExp(`(?<=^|[;\\t\\n\\r])(?=${PADDING}[-=+@＝＋－＠])|(?<=,)(?=${PADDING}=)`, "gu");
const NUMBER = /^\s*[-+]?\d*\.?\d+(e[-+]?\d+)?\s*$/i;

/**
 * @param {JobSelection} selection
 * @param {string | null} sort
 */
export async function downloadCsv(selection, sort) {
  const unsorted = await readRows(selection);
  const rows = sort && sortedColumn(sort) ? sortRows(unsorted, sort, (row, column) => row.get(column)) : unsorted;

  const present = [...new Set(rows.flatMap((row) => [...row.keys()]))].sort();
  const values = ["params", "result"].flatMap((field) => {
    const columns = present.filter((column) => column.startsWith(field));
    return columns.length > 0 ? columns : field;
  });
  if (values.length > MAX_COLUMNS)
    throw new Error("cannot download the jobs: the results have too many keys; choose some with `raftq list -o`");

  const columns = [...FIRST_FIELDS, ...values, ...LAST_FIELDS];
  const lines = [headings(columns), ...rows.map((row) => columns.map((column) => row.get(column) ?? ""))];
  const file = new Blob(
    lines.map((cells) => `${cells.map(encodeCell).join()}\n`),
    { type: "text/csv" },
  );

  const href = URL.createObjectURL(file);
  h("a", { href, download: `${selection.group ?? "jobs"}.csv` }).click();
  setTimeout(() => URL.revokeObjectURL(href));
}

/**
 * Retains only the cells of each page, because `ops` also has the jobs' output.
 * @param {JobSelection} selection
 */
async function readRows(selection) {
  const ownFields = [...FIRST_FIELDS, ...LAST_FIELDS];
  /** @type {Map<string, string>[]} */
  const rows = [];
  /** @type {string | null} */
  let after = null;
  do {
    const page = await fetchPage({
      ...selection,
      fields: `${ownFields},params,arguments,outcome`,
      limit: PAGE_SIZE,
      after,
    });
    for (const job of page.jobs.filter(({ missing }) => !missing)) {
      const own = ownFields
        .filter((name) => job[name] !== null)
        .map((name) => /** @type {const} */ ([name, job[name]]));
      rows.push(new Map([...own, ...valuesOf(job)].map(([column, value]) => [column, plain(value)])));
    }
    after = page.next;
  } while (after);
  return rows;
}

/**
 * Quoting does not keep a spreadsheet from evaluating a cell, but an apostrophe does.
 * @param {string} text
 */
function encodeCell(text) {
  const guarded = NUMBER.test(text) ? text : text.replace(FORMULA_START, "'");
  return /[",\n\r]/.test(guarded) ? `"${guarded.replaceAll('"', '""')}"` : guarded;
}

// The parameters and results of a sweep's jobs, as the job list shows them.
//
// A result is part of `ops`, which is too large to read on every refresh. The result of a succeeded job never changes,
// so each is read once, and only a preview is retained.

import { number, plain } from "../shared/api.js";
import { joined } from "../shared/controls.js";
import { h, shorten } from "../shared/dom.js";
import { batches, fetchJobs, idsOf } from "../shared/job-queries.js";
import { isText } from "../shared/json-view.js";

const MAX_COLUMNS = 4;
/** More fields would not fit on a row's line. */
const MAX_FIELDS = 12;
const JOBS_PER_REQUEST = 10;
const SIGNIFICANT_DIGITS = 6;

/** @typedef {Map<string, { text: string, title: string }>} Previews The values by their names. */

export class SweepResults {
  /** @type {Map<number, { params: Previews, result: Previews }>} */
  #jobs = new Map();

  /** @param {Job[]} rows */
  async refresh(rows) {
    const ids = idsOf(rows.filter((job) => job.index !== null && job.state === "succeeded" && !job.missing));
    this.#jobs = new Map([...this.#jobs].filter(([id]) => ids.includes(id)));

    const unread = ids.filter((id) => !this.#jobs.has(id));
    for (const batch of batches(unread, JOBS_PER_REQUEST)) {
      for (const { id, params, ops } of await fetchJobs(batch, "id,params,ops")) {
        this.#jobs.set(id, { params: previews(params), result: previews(ops.at(-1)?.result) });
      }
    }
  }

  /**
   * Returns the fields of the results that get a column. A list that also has other jobs gets none.
   * @param {Job[]} rows
   */
  columns(rows) {
    if (rows.some((job) => job.index === null)) return [];
    const names = rows.flatMap(({ id }) => [...(this.#jobs.get(id)?.result.keys() ?? [])]);
    return [...new Set(names)].slice(0, MAX_COLUMNS);
  }

  /**
   * @param {Job} job
   * @param {string[]} columns
   */
  cells({ id }, columns) {
    const values = columns.map((name) => this.#jobs.get(id)?.result.get(name));
    return values.map((value) => h("td.result", { title: value?.title }, value?.text));
  }

  /**
   * Returns the result and the parameters on one line. The style sheet hides a field while its column is visible.
   * @param {Job} job
   * @param {string[]} columns
   * @returns {Content}
   */
  summary({ id }, columns) {
    const job = this.#jobs.get(id);
    if (!job) return null;

    const fields = [...job.result].map(([name, { text, title }]) =>
      h(columns.includes(name) ? "span.field.has-column" : "span.field", { title }, `${name} `, h("b", {}, text), " "),
    );
    return [fields, joined([...job.params].map(([name, { text }]) => `${name}=${text}`))];
  }
}

/**
 * @param {unknown} value An object has one preview per field, and any other value has the name "result".
 * @returns {Previews}
 */
function previews(value) {
  if (value === null || value === undefined) return new Map();
  if (typeof value !== "object" || Array.isArray(value)) return previews({ result: value });
  // The Python client wraps a result that it has converted to JSON, such as a dataclass.
  if ("$raftq" in value && value.$raftq === "typed" && "value" in value) return previews(value.value);

  const fields = Object.entries(value).slice(0, MAX_FIELDS);
  return new Map(fields.map(([name, field]) => [name, { text: abbreviate(field), title: shorten(plain(field)) }]));
}

/**
 * Rounds a long fraction, because a column that cut it off would also hide its exponent.
 * @param {unknown} value
 */
function abbreviate(value) {
  const text = plain(value);
  const isFraction = !isText(value) && /^-?\d+\.\d/.test(text) && Number.isFinite(number(value));
  if (!isFraction) return shorten(text);

  const rounded = number(value).toPrecision(SIGNIFICANT_DIGITS);
  return Number(rounded) === number(value) ? text : rounded;
}

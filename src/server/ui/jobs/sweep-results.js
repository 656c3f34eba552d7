// The columns in which the job list shows the parameters and results of a sweep.

import { h } from "../shared/dom.js";
import { withFilters } from "../shared/routes.js";
import { headings, previewsOf, sortedColumn } from "./sweep-values.js";

/** For the parameters, and again for the results. A download has all columns. */
const MAX_COLUMNS = 12;
const SIGNIFICANT_DIGITS = 6;
/** A longer number would not fit into its column. */
const MAX_FIXED_LENGTH = 10;

/** @param {Job} job */
export function canBeInSweep(job) {
  return !job.missing && (job.index !== null || job.groups.length > 0);
}

export class SweepColumns {
  /** @type {{ column: string, heading: string, path?: string | null, format: (text: string) => string }[]} */
  columns = [];
  #route;

  /**
   * A list that mixes a sweep with other jobs gets no columns.
   * @param {Job[]} rows
   * @param {Route} route
   */
  constructor(rows, route) {
    this.#route = route;
    const sorted = sortedColumn(route.query.get("sort"));
    const sharesGroup = rows[0]?.groups.some((group) => rows.every((job) => job.groups.includes(group)));
    if (!sorted && !route.query.get("group") && !sharesGroup && rows.some((job) => job.index === null)) return;

    const previews = rows.map(previewsOf);
    const present = [...new Set(previews.flatMap((values) => [...values.keys()]))].sort();
    const first = ["params", "result"].flatMap((field) =>
      present.filter((column) => column.startsWith(field)).slice(0, MAX_COLUMNS),
    );
    const columns = [...new Set(sorted ? [...first, sorted] : first)].sort();

    this.columns = headings(columns).map((heading, index) => {
      const column = columns[index];
      const cells = previews.flatMap((values) => values.get(column) ?? []);
      const numbers = cells.filter(({ isNumber }) => isNumber).map(({ text }) => text);
      return { column, heading, path: cells[0]?.path, format: numberFormat(numbers) };
    });
  }

  /** Returns the labels of the orders that the columns offer, by the value of the `sort` parameter. */
  orders() {
    const orders = this.columns.flatMap(({ column, heading }) => [
      [column, `Lowest ${heading} first`],
      [`-${column}`, `Highest ${heading} first`],
    ]);
    return /** @type {Record<string, string>} */ (Object.fromEntries(orders));
  }

  headers() {
    const sort = this.#route.query.get("sort");
    return this.columns.map(({ column, heading, path }) => {
      const order = { [column]: "ascending", [`-${column}`]: "descending" }[sort ?? ""];
      const href = withFilters(this.#route, { sort: order === "ascending" ? `-${column}` : column });
      const title = path ? `Sort by ${heading}. In a search, use ${path}.` : `Sort by ${heading}`;
      const link = h("a", { href, title }, h("span.truncate", {}, heading));
      return h("th.result", { scope: "col", "aria-sort": order }, link);
    });
  }

  /** @param {Job} job */
  cells(job) {
    return this.columns.map(({ column, format }) => {
      const value = previewsOf(job).get(column);
      return h("td.result", { title: value?.text }, value?.isNumber ? format(value.text) : value?.text);
    });
  }

  /**
   * Returns a succeeded job's result and parameters on one line. The style sheet hides the line while columns are visible.
   * @param {Job} job
   * @returns {Content}
   */
  summary(job) {
    if (job.state !== "succeeded") return null;

    const values = [...previewsOf(job)];
    const names = headings(values.map(([column]) => column));
    const fields = values.map(([column, { text, isNumber }], index) => {
      const isResult = column.startsWith("result");
      const shown = isResult && isNumber ? numberFormat([text])(text) : text;
      const content = isResult ? [`${names[index]} `, h("b", {}, shown)] : `${names[index]}=${shown}`;
      return { isResult, node: h("span.field", { title: text }, content, " ") };
    });
    fields.sort((a, b) => Number(b.isResult) - Number(a.isResult));
    return h(
      "span.values",
      {},
      fields.slice(0, MAX_COLUMNS).map(({ node }) => node),
    );
  }
}

/**
 * Returns one notation for all numbers of a column, so that their digits line up. Integers keep all of their digits.
 * @param {string[]} texts
 * @returns {(text: string) => string}
 */
function numberFormat(texts) {
  if (texts.every((text) => /^-?\d+$/.test(text))) return (text) => text;

  const numbers = texts.map(Number).filter(Number.isFinite);
  const shapes = numbers.map((value) => {
    const [mantissa, exponent] = Number(value.toPrecision(SIGNIFICANT_DIGITS)).toExponential().split("e");
    return { fractionDigits: mantissa.split(".")[1]?.length ?? 0, exponent: Number(exponent) };
  });
  const decimals = Math.max(0, ...shapes.map(({ fractionDigits, exponent }) => fractionDigits - exponent));
  const fits =
    decimals < MAX_FIXED_LENGTH && numbers.every((value) => value.toFixed(decimals).length <= MAX_FIXED_LENGTH);
  const fractionDigits = Math.max(0, ...shapes.map((shape) => shape.fractionDigits));

  return (text) => (fits ? Number(text).toFixed(decimals) : Number(text).toExponential(fractionDigits));
}

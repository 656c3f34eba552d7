// The concurrency limits on the Workers view.

import { button, card, meter } from "./controls.js";
import { digits, form, h, typed } from "./dom.js";
import { change } from "./settings.js";

/** There can be a limit for each customer. The limits with the most running jobs come first. */
const MAX_LIMITS = 100;

/** @typedef {{ name: string, running: number, max: number | null }} Limit */

/** @param {Limit[]} limits */
export function limitsCard(limits) {
  const busiest =
    limits.length > MAX_LIMITS ? limits.toSorted((a, b) => b.running - a.running).slice(0, MAX_LIMITS) : limits;
  const hint = h(
    "p.dim.card-text",
    {},
    "Limit how many jobs use a shared resource, such as a database: ",
    h("code", {}, "raftq submit --limit NAME:MAX"),
  );
  return card(
    "Concurrency limits",
    button("New limit", createLimit, { icon: "plus" }),
    limits.length > 0 ? h("ul.rows.limits", {}, busiest.map(limitRow)) : hint,
    limits.length > MAX_LIMITS &&
      h("footer.dim", {}, `Showing the busiest ${MAX_LIMITS} of ${digits(limits.length)} limits.`),
  );
}

/** @param {Limit} limit */
function limitRow({ name, running, max }) {
  const field = { name: "max", label: "Maximum number of running jobs (empty for no limit)", value: max ?? "" };
  const edit = () => form(`Edit the limit ${name}`, "Save", [field], (values) => saveLimit(name, values.max));
  return h(
    "li",
    { "data-key": name },
    h("b.truncate", {}, name),
    meter(running, max ?? 0),
    h(
      "span.dim",
      {},
      max === null ? `${digits(running)} running, no limit` : `${digits(running)} of ${digits(max)} running`,
    ),
    button("Edit", edit, { icon: "edit" }),
  );
}

function createLimit() {
  const fields = [
    { name: "name", label: "Name", hint: "database" },
    { name: "max", label: "Maximum number of running jobs", hint: "4" },
  ];
  return form("New concurrency limit", "Create limit", fields, ({ name, max }) => saveLimit(name.trim(), max));
}

/**
 * @param {string} name
 * @param {string} max
 */
function saveLimit(name, max) {
  return change(`/v1/limits/${encodeURIComponent(name)}`, "PUT", { max: max.trim() ? typed(max) : null })();
}

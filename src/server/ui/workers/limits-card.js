// The limit groups on the Workers view, with their concurrency limits, rates and delays.

import { now } from "../shared/api.js";
import { button, card, joined, meter, searchField } from "../shared/controls.js";
import { coming, digits, form, h } from "../shared/dom.js";
import { guarded } from "../shared/permissions.js";
import { change } from "../shared/settings.js";
import { countField, durationField, parseCount, parseDuration } from "../shared/typed-values.js";

/** There can be a group for each customer. Blocked groups and the groups with the most running jobs come first. */
const MAX_LIMITS = 100;
/** A shorter list needs no search field. */
const MIN_SEARCHABLE_LIMITS = 10;

/**
 * @param {Limit[]} limits
 * @param {string} search
 * @param {(search: string) => void} onSearch
 */
export function limitsCard(limits, search, onSearch) {
  const text = search.trim().toLowerCase();
  const matching = text ? limits.filter(({ name }) => name.toLowerCase().includes(text)) : limits;
  const shown = matching.length > MAX_LIMITS ? mostRelevant(matching, text) : matching;
  const hint = [
    "Limit how many jobs use a shared resource at once, or how often they start: ",
    h("code", {}, "raftq submit --limit smtp:3 --limit smtp:5/s"),
  ];
  return card(
    "Limits",
    [
      (search || limits.length >= MIN_SEARCHABLE_LIMITS) && searchField("Find a limit", onSearch),
      guarded(button("New limit", createLimit, { icon: "plus" }), "operateAll"),
    ],
    shown.length > 0
      ? h("ul.rows.limits", {}, shown.map(limitRow))
      : h("p.dim.card-text", {}, text ? "No matching limits." : hint),
    matching.length > shown.length &&
      h("footer.dim", {}, `Showing the busiest ${MAX_LIMITS} of ${digits(matching.length)} limits.`),
  );
}

/**
 * @param {Limit[]} limits
 * @param {string} text An exact match must be shown even if many other names contain the text.
 */
function mostRelevant(limits, text) {
  /** @type {(limit: Limit) => number} */
  const rank = (limit) => (limit.name.toLowerCase() === text ? 2 : Number(Boolean(limit.blocked_until)));
  const notable = limits.filter((limit) => rank(limit) > 0 || limit.running > 0);
  notable.sort((a, b) => rank(b) - rank(a) || b.running - a.running);
  return [...new Set([...notable.slice(0, MAX_LIMITS), ...limits.slice(0, MAX_LIMITS)])].slice(0, MAX_LIMITS);
}

/** @param {Limit} limit */
function limitRow(limit) {
  const { name, running, max, rate, application, blocked_until: blockedUntil = 0 } = limit;
  const facts = [
    max === null ? `${digits(running)} running` : `${digits(running)} of ${digits(max)} running`,
    rate ? `rate ${rate}` : max === null && "no limit",
    application && `deployed by ${application}`,
    limit.removed && h("span.warning-text", {}, "removed once its jobs have finished"),
    blockedUntil > now() && h("span.warning-text", {}, "the next job can start ", coming(blockedUntil)),
  ];
  return h(
    "li",
    { "data-key": name },
    h("b.truncate", {}, name),
    meter(running, max ?? 0),
    h("span.dim", {}, joined(facts)),
    guarded(
      button("Edit", () => editLimit(limit), { icon: "edit" }),
      "operateAll",
    ),
  );
}

/** @param {Partial<Limit>} limit */
function limitFields({ max, rate }) {
  return [
    countField({ name: "max", label: "Maximum number of running jobs", hint: "No limit", value: max ?? "" }),
    { name: "rate", label: "Rate", hint: "No limit, or a rate such as 5/s or 100/m", value: rate ?? "" },
  ];
}

function createLimit() {
  const fields = [{ name: "name", label: "Name", hint: "database" }, ...limitFields({})];
  return form("New limit", "Create limit", fields, async (values) => {
    if (!values.name.trim()) throw new Error("invalid name: expected the name of a limit group");
    if (!values.max.trim() && !values.rate.trim()) throw new Error("invalid limit: expected a maximum or a rate");
    await save(values.name.trim(), { ...(await changedSettings({}, values)), if_absent: true });
  });
}

/** @param {Limit} limit */
function editLimit(limit) {
  const hint = "Such as 30s. 0 ends a delay.";
  const delay = durationField({ name: "delay", apiName: "delay_ms", label: "Delay all jobs for", hint });
  return form(`Edit the limit ${limit.name}`, "Save", [...limitFields(limit), delay], async (values) => {
    const changes = await changedSettings(limit, values);
    if (Object.keys(changes).length > 0) await save(limit.name, changes);
  });
}

/**
 * @param {Partial<Limit>} before
 * @param {Record<string, string>} values
 */
async function changedSettings(before, { max, rate, delay = "" }) {
  return {
    ...(max.trim() !== String(before.max ?? "") && { max: max.trim() ? await parseCount(max) : null }),
    ...(rate.trim() !== (before.rate ?? "") && { rate: rate.trim() || null }),
    ...(delay.trim() && { delay_ms: await parseDuration(delay) }),
  };
}

/**
 * @param {string} name
 * @param {object} settings
 */
function save(name, settings) {
  return change(`/v1/limits/${encodeURIComponent(name)}`, "PUT", settings)();
}

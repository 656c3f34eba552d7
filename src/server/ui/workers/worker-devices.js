// The GPUs of a worker, each with its jobs and its condition.

import { button } from "../shared/controls.js";
import { count, h } from "../shared/dom.js";
import { guarded } from "../shared/permissions.js";
import { jobHref } from "../shared/routes.js";
import { change } from "../shared/settings.js";

/** @typedef {NonNullable<RegisteredWorker["gpus"]>[number]} Device */

/** @param {RegisteredWorker} worker */
export function deviceList({ id, gpus = [] }) {
  return (
    gpus.length > 0 &&
    h(
      "ul.devices",
      { "aria-label": "GPUs" },
      gpus.map((device) => deviceItem(id, device)),
    )
  );
}

/**
 * @param {string} workerId
 * @param {Device} device
 */
function deviceItem(workerId, device) {
  const { id, jobs, paused, suspected_failures: failures } = device;
  const [tone, label] = condition(device);
  const [verb, iconName] = paused
    ? /** @type {const} */ (["Resume", "play"])
    : /** @type {const} */ (["Pause", "pause"]);
  const path = `/v1/workers/${encodeURIComponent(workerId)}/${verb.toLowerCase()}`;
  const toggle = button("", change(path, "POST", { gpus: [id] }), { icon: iconName });
  toggle.className = "icon-button";
  toggle.title = toggle.ariaLabel = `${verb} GPU ${id}`;
  return h(
    `li.${tone}`,
    { "data-key": id },
    // UUIDs already start with their kind.
    h("b.truncate", { title: id }, /^\d/.test(id) ? `GPU ${id}` : id),
    guarded(toggle, "administerAll"),
    h(
      "div",
      {},
      h("span.condition", {}, label),
      jobs.map((job) => h("a", { href: jobHref(job) }, `job ${job}`)),
    ),
    failures > 0 && h("p.error-text", {}, `${count(failures, "job")} failed here, then succeeded elsewhere`),
  );
}

/** @param {Device} device */
function condition({ jobs, paused, suspected_failures: failures }) {
  if (paused) return ["on-hold", jobs.length > 0 ? "pausing" : "paused"];
  if (failures > 0) return ["failed", "suspected"];
  return jobs.length > 0 ? ["running", "busy"] : ["canceled", "idle"];
}

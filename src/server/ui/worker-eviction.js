// Evicts a worker that holds jobs without a sign of life.

import { button } from "./controls.js";
import { confirm, count, h } from "./dom.js";
import { guarded } from "./permissions.js";
import { change } from "./settings.js";

/**
 * Returns `null` while the cluster presumes that the worker is alive.
 * @param {RegisteredWorker} worker
 */
export function evictButton({ id, held, silent }) {
  if (!silent) return null;

  const evict = async () => {
    const about = h(
      "p",
      {},
      `The worker loses ${count(held, "job")}, which other workers can then run. `,
      "If the worker is only disconnected, a job can run twice at the same time.",
    );
    if (await confirm(`Evict worker ${id}?`, "Evict worker", null, { destroys: true, about }))
      await change(`/v1/workers/${encodeURIComponent(id)}/evict`, "POST", {})();
  };
  return guarded(button("Evict worker", evict, { kind: "danger" }), "administer");
}

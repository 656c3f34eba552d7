// Evicts a worker that holds jobs without a sign of life.

import { button } from "../shared/controls.js";
import { confirm, count, h } from "../shared/dom.js";
import { guarded } from "../shared/permissions.js";
import { change } from "../shared/settings.js";
import { unresponsiveText } from "./worker-status.js";

/**
 * Returns `null` while the worker sends heartbeats, unless an earlier process left jobs behind.
 * @param {RegisteredWorker} worker
 */
export function evictButton(worker) {
  const { id, held, silent, abandoned_jobs: abandoned } = worker;
  if (!unresponsiveText(worker) && !abandoned) return null;
  // The cluster presumes that a worker is alive until its registration expires.
  const force = !silent && !abandoned;

  const holder = abandoned ? "earlier process" : "worker";
  const label = `Evict ${holder}`;
  const question = abandoned ? `Evict the earlier process of ${id}?` : `Evict worker ${id}?`;

  const evict = async () => {
    const about = h(
      "p",
      {},
      `The ${holder} loses ${count(abandoned?.length ?? held, "job")}, which other workers can then run. `,
      `If the ${holder} is only disconnected, a job can run twice at the same time.`,
    );
    if (await confirm(question, label, null, { destroys: true, about }))
      await change(`/v1/workers/${encodeURIComponent(id)}/evict`, "POST", { force })();
  };
  return guarded(button(label, evict, { kind: "danger" }), "administer");
}

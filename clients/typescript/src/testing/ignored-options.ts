/** Warns about the options that have an effect on a real cluster, but not in the test mode. */

import type { Spec } from "./job.js";

/** The fake is frozen, so this list never grows. Any other field, including a future one, causes a warning. */
const SIMULATED_FIELDS: Record<keyof Spec, true> = {
  kind: true,
  args: true,
  queue: true,
  name: true,
  priority: true,
  retries: true,
  backoff: true,
  on_failure: true,
  rerun_on_loss: true,
  timeout_s: true,
  grace_s: true,
  delay_ms: true,
  run_at_ms: true,
  unique: true,
  unique_until: true,
  on_conflict: true,
  tenant: true,
  resources: true,
  max_fails: true,
  limits: true,
  groups: true,
  depends: true,
  meta: true,
};

/** The client's names for the fields that it renames. Other fields come from `spec`, or keep their name. */
const OPTION_NAMES: Record<string, string> = {
  lease_ms: "leaseMs",
  expire_ms: "expireMs",
  every_ms: "everyMs",
  time_zone: "timeZone",
};

/** Shared by all clients, because a suite creates a client for each test. */
const warned = new Set<string>();

export function warnAboutSpec(spec: Spec): void {
  warnAboutFields(
    Object.fromEntries(Object.entries(spec).filter(([field]) => !Object.hasOwn(SIMULATED_FIELDS, field))),
  );
}

/** Warns once about each of the fields that has a value. */
export function warnAboutFields(fields: Record<string, unknown>): void {
  for (const [field, value] of Object.entries(fields)) {
    if (value === undefined || value === null || warned.has(field)) continue;
    warned.add(field);
    const message = `TestRaftq ignores the option '${OPTION_NAMES[field] ?? field}'; test it with startNode() from raftq/testing`;
    process.emitWarning(message, { type: "RaftqWarning", code: "ignored_option" });
  }
}

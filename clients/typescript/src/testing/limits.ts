/** The limit groups of the in-memory cluster. Times are on the simulated clock. */

import type { StoredJob } from "./job.js";

/** Each unit of time is identified by the beginning of its names. */
const UNITS: [RegExp, number][] = [
  [/^(ms|milli)/i, 1],
  [/^s/i, 1_000],
  [/^m/i, 60_000],
  [/^h/i, 3_600_000],
  [/^d/i, 86_400_000],
  [/^w/i, 604_800_000],
];
const LIMIT = /^(.*):(\d+)(?:\/(\d*)([a-z]+))?$/i;

interface Limits {
  concurrency?: number;
  rate?: { count: number; periodMs: number };
}

export class LimitGroups {
  readonly #limits = new Map<string, Limits>();
  readonly #claimTimes = new Map<string, number[]>();
  readonly #delayedUntil = new Map<string, number>();

  /** Creates the job's groups. As in a real cluster, a submission never changes an existing group. */
  define(job: StoredJob): void {
    for (const [name, limits] of limitsOf(job)) {
      if (!this.#limits.has(name) && Object.keys(limits).length > 0) this.#limits.set(name, limits);
    }
  }

  allows(job: StoredJob, activeJobs: StoredJob[], now: number): boolean {
    return [...limitsOf(job).keys()].every((name) => {
      const { concurrency = Infinity, rate = { count: Infinity, periodMs: 0 } } = this.#limits.get(name) ?? {};
      const running = activeJobs.filter((other) => limitsOf(other).has(name)).length;
      const recent = (this.#claimTimes.get(name) ?? []).filter((time) => now - time < rate.periodMs).length;
      return running < concurrency && recent < rate.count && now >= (this.#delayedUntil.get(name) ?? 0);
    });
  }

  recordClaim(job: StoredJob, now: number): void {
    for (const name of limitsOf(job).keys()) this.#claimTimes.set(name, [...(this.#claimTimes.get(name) ?? []), now]);
  }

  /** Delays one of the job's groups, or all of them. */
  delay(job: StoredJob, selected: string | undefined, until: number): void {
    for (const name of limitsOf(job).keys()) {
      if (name === (selected ?? name)) this.#delayedUntil.set(name, Math.max(until, this.#delayedUntil.get(name) ?? 0));
    }
  }
}

function limitsOf(job: StoredJob): Map<string, Limits> {
  const groups = new Map<string, Limits>();
  for (const text of job.spec.limits ?? []) {
    const [, name = text, count, units, unit] = LIMIT.exec(text) ?? [];
    const limits = groups.get(name) ?? {};
    const [, unitMs] = UNITS.find(([names]) => names.test(unit ?? "")) ?? [];
    if (unitMs) limits.rate = { count: Number(count), periodMs: (units ? Number(units) : 1) * unitMs };
    else if (count) limits.concurrency = Number(count);
    groups.set(name, limits);
  }
  return groups;
}

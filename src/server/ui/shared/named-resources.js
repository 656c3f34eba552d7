// Describes named resources, such as GPUs and licenses.

import { number } from "./api.js";

export const GPU = "gpu";

/**
 * Returns a text for each resource that the job requests, such as "0.5 GPU" or "license × 2".
 * @param {Job} job
 */
export function requestedResources(job) {
  return Object.entries(job.resources ?? {}).map(([name, value]) => {
    const amount = number(value);
    if (name === GPU) return `${formatAmount(amount)} ${amount > 1 ? "GPUs" : "GPU"}`;
    return amount === 1 ? name : `${name} × ${formatAmount(amount)}`;
  });
}

/**
 * Returns the amount of a resource that the job requests.
 * @param {Job} job
 * @param {string} name
 */
export function requestedAmount({ resources }, name) {
  return Object.hasOwn(resources, name) ? number(resources[name]) : 0;
}

/**
 * Amounts have at most three decimals, so rounding only removes the error of a floating-point sum.
 * @param {number} amount
 */
export function formatAmount(amount) {
  return amount.toLocaleString("en-US", { maximumFractionDigits: 3 });
}

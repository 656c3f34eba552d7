// Changes settings.

import { ask } from "./api.js";
import { refreshSoon } from "./dom.js";
import { health } from "./health.js";

/**
 * Returns a function that sends a write, and then refreshes the health and the view.
 * @template [T=unknown]
 * @param {string} path
 * @param {string} method
 * @param {object} [body]
 * @returns {() => Promise<T>}
 */
export function change(path, method, body) {
  return async () => {
    const response = /** @type {T} */ (await ask(path, method, body));
    await health();
    refreshSoon();
    return response;
  };
}

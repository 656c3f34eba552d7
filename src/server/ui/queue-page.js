// The page of one queue.

import { pageHeader } from "./controls.js";
import { h } from "./dom.js";

/**
 * @param {string} name
 * @returns {View}
 */
export function queuePage(name) {
  return { node: h("div.page", {}, pageHeader(name)), async refresh() {} };
}

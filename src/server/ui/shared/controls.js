// Buttons, cards and other building blocks that all views share.

import { h } from "./dom.js";
import { icon } from "./icons.js";
import { render, styled } from "./render.js";

/** @typedef {import("./icons.js").IconName} IconName */

/** Buttons whose action is in progress. A second click must not repeat the action. */
const busyButtons = new WeakSet();

/**
 * Returns a button that runs an action and reports its failure.
 * @param {string} label
 * @param {() => unknown} run
 * @param {{ icon?: IconName, kind?: "primary" | "danger" | "quiet", disabled?: boolean }} [options]
 */
export function button(label, run, { icon: iconName, kind, disabled = false } = {}) {
  /** @param {Event & { currentTarget: HTMLElement }} event */
  async function onclick({ currentTarget: element }) {
    if (busyButtons.has(element)) return;
    busyButtons.add(element);
    showError(null);
    try {
      await run();
    } catch (error) {
      showError(error);
    } finally {
      busyButtons.delete(element);
    }
  }
  const properties = { type: "button", class: kind, "data-key": label, disabled, onclick };
  return h("button", properties, iconName && icon(iconName), label);
}

/**
 * @param {string} label The accessible name and the tooltip.
 * @param {IconName} iconName
 * @param {() => void} onclick
 */
export function iconButton(label, iconName, onclick) {
  return h("button.icon-button", { type: "button", "aria-label": label, title: label, onclick }, icon(iconName));
}

/**
 * Shows an error until the user dismisses it or starts another action. `null` clears the error.
 * @param {unknown} error
 */
export function showError(error) {
  const message = error instanceof Error ? error.message : error && String(error);
  const dismiss = iconButton("Dismiss error", "close", () => showError(null));
  render(
    elementById("error"),
    typeof message === "string" && [icon("failed"), h("span", {}, capitalize(message)), dismiss],
  );
}

/**
 * @param {string} label
 * @param {Record<string, string>} options Labels by value.
 * @param {string} selected
 * @param {(value: string) => void} onSelect
 */
export function select(label, options, selected, onSelect) {
  /** @param {Event & { currentTarget: HTMLSelectElement }} event */
  const onchange = (event) => onSelect(event.currentTarget.value);
  const choices = Object.entries(options).map(([value, text]) =>
    h("option", { value, selected: value === selected }, text),
  );
  return h("select", { "aria-label": label, "data-key": label, onchange }, choices);
}

/**
 * Returns a text field that keeps its text and focus when the view is rendered again.
 * @param {string} label
 * @param {(text: string) => void} onInput
 */
export function searchField(label, onInput) {
  /** @param {Event & { currentTarget: HTMLInputElement }} event */
  const oninput = (event) => onInput(event.currentTarget.value);
  return h("input", { type: "search", placeholder: label, "aria-label": label, "data-key": label, oninput });
}

/**
 * @param {string} title
 * @param {Content} actions
 * @param {...Content} body
 */
export function card(title, actions, ...body) {
  const header = h("header", {}, h("h2", {}, title), h("div.actions", {}, actions));
  return h("section.card", { "aria-label": title, "data-key": title }, header, body);
}

/**
 * @param {string} title
 * @param {...Content} actions
 */
export function pageHeader(title, ...actions) {
  return h("div.page-header", {}, h("h1", {}, title), h("div.actions", {}, actions));
}

/**
 * @param {IconName} iconName
 * @param {string} title
 * @param {...Content} body
 */
export function emptyState(iconName, title, ...body) {
  return h("div.empty", {}, icon(iconName), h("p", {}, h("b", {}, title)), body);
}

/**
 * Returns a bar that shows how much of a capacity is in use. The adjacent text must state the numbers.
 * @param {number} used
 * @param {number} capacity
 */
export function meter(used, capacity) {
  const percent = capacity > 0 ? Math.min(100, (100 * used) / capacity) : 0;
  return h("span.meter", { "aria-hidden": "true" }, styled(h("span"), { width: `${percent}%` }));
}

/**
 * Puts a separator between the parts that are present.
 * @param {Content[]} parts
 * @returns {Content[]}
 */
export function joined(parts, separator = " · ") {
  return parts.filter(Boolean).map((part, index) => [index > 0 && separator, part]);
}

/** @param {string} text */
export function capitalize(text) {
  return text.charAt(0).toUpperCase() + text.slice(1);
}

/** @param {string} id The ID of an element in index.html. */
export function elementById(id) {
  return /** @type {HTMLElement} */ (document.getElementById(id));
}

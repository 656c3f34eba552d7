// The search box in the top bar, which follows the ARIA combobox pattern.

import { h } from "../shared/dom.js";
import { icon } from "../shared/icons.js";
import { render } from "../shared/render.js";
import { currentRoute } from "../shared/routes.js";
import { searchHref } from "../jobs/search-query.js";
import { loadKnownValues, suggest } from "./search-suggestions.js";

/** @typedef {import("./search-suggestions.js").Suggestion} Suggestion */

export class SearchBox {
  #input = /** @type {HTMLInputElement} */ (
    h("input", {
      id: "words",
      type: "search",
      role: "combobox",
      placeholder: "Search jobs",
      autocomplete: "off",
      autocapitalize: "off",
      spellcheck: "false",
      "aria-label": "Search jobs",
      "aria-controls": "suggestions",
      "aria-autocomplete": "list",
      "aria-expanded": "false",
    })
  );
  #list = h("ul", { id: "suggestions", role: "listbox", "aria-label": "Suggestions", hidden: true });
  /** @type {import("./search-suggestions.js").KnownValues} */
  #knownValues = {};
  /** @type {Suggestion[]} */
  #suggestions = [];
  #activeIndex = -1;
  #isOpen = false;

  /** @param {HTMLElement} form */
  constructor(form) {
    form.append(icon("search"), this.#input, h("kbd", { "aria-hidden": "true" }, "/"), this.#list);
    form.onsubmit = (event) => {
      event.preventDefault();
      this.#submit();
    };
    this.#input.oninput = () => this.#open();
    this.#input.onblur = () => this.#close();
    this.#input.onkeydown = (event) => this.#handleKey(event);
    this.#input.onfocus = async () => {
      this.#open();
      this.#knownValues = await loadKnownValues();
      if (this.#isOpen && this.#activeIndex < 0) this.#open();
    };
    // A click on a suggestion must not take the focus from the input, which would close the list first.
    this.#list.onmousedown = (event) => event.preventDefault();
  }

  /** @param {Route} route */
  route({ query }) {
    if (!this.#isOpen) this.#input.value = query.get("q") ?? "";
  }

  focus() {
    this.#input.focus();
    this.#input.select();
  }

  #open() {
    this.#isOpen = true;
    this.#suggestions = suggest(this.#input.value, this.#knownValues);
    this.#activeIndex = -1;
    this.#render();
  }

  #close() {
    this.#isOpen = false;
    this.#suggestions = [];
    this.#activeIndex = -1;
    this.#render();
  }

  #submit() {
    this.#close();
    location.hash = searchHref(this.#input.value, currentRoute());
  }

  /** @param {Suggestion} suggestion */
  #accept({ text, isComplete }) {
    this.#input.value = text;
    if (isComplete) this.#submit();
    else this.#open();
  }

  /** @param {KeyboardEvent} event */
  #handleKey(event) {
    const { length } = this.#suggestions;
    if (event.key === "Enter" && this.#activeIndex >= 0) {
      this.#accept(this.#suggestions[this.#activeIndex]);
    } else if (event.key === "ArrowDown" && length > 0) {
      this.#activeIndex = (this.#activeIndex + 1) % length;
    } else if (event.key === "ArrowUp" && length > 0) {
      this.#activeIndex = (this.#activeIndex > 0 ? this.#activeIndex : length) - 1;
    } else {
      return;
    }
    event.preventDefault();
    this.#render();
  }

  #render() {
    const options = this.#suggestions.map((suggestion, index) =>
      h(
        "li",
        {
          id: `suggestion-${index}`,
          role: "option",
          "aria-selected": String(index === this.#activeIndex),
          onclick: () => this.#accept(suggestion),
        },
        h("code.truncate", {}, suggestion.label),
        h("span.dim", {}, suggestion.hint),
      ),
    );
    render(this.#list, options);
    this.#list.hidden = options.length === 0;
    this.#input.setAttribute("aria-expanded", String(options.length > 0));
    if (this.#activeIndex >= 0) this.#input.setAttribute("aria-activedescendant", `suggestion-${this.#activeIndex}`);
    else this.#input.removeAttribute("aria-activedescendant");
  }
}

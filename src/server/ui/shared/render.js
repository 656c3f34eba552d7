// Updates the DOM to match newly built elements.
//
// A view rebuilds its content on every refresh. Replacing the old elements would discard the focus, the text selection
// and scroll positions, so `render` patches them instead. Children are matched by `data-key`, or otherwise by position.
// The new element is usually discarded, so event handlers must use `event.currentTarget` to refer to their element.

import { h } from "./dom.js";

const HANDLERS = /** @type {const} */ (["onclick", "onchange", "oninput"]);

/**
 * Makes `content` the children of `parent`.
 * @param {Element} parent
 * @param {...Content} content
 */
export function render(parent, ...content) {
  patchChildren(parent, h("div", {}, content));
}

/**
 * Sets CSS properties through the CSSOM, because the content security policy blocks `style` attributes.
 * @param {HTMLElement} element
 * @param {Record<string, string | number>} properties
 */
export function styled(element, properties) {
  for (const [name, value] of Object.entries(properties)) element.style.setProperty(name, String(value));
  return element;
}

/**
 * @param {string} tag
 * @param {Record<string, string | number>} attributes
 * @param {...Element} children
 */
export function svg(tag, attributes, ...children) {
  const element = document.createElementNS("http://www.w3.org/2000/svg", tag);
  for (const [name, value] of Object.entries(attributes)) element.setAttribute(name, String(value));
  element.append(...children);
  return element;
}

/** @param {Node} node */
function keyOf(node) {
  return node instanceof Element ? node.getAttribute("data-key") : null;
}

/**
 * @param {Element} parent
 * @param {Element} template
 */
function patchChildren(parent, template) {
  const existing = [...parent.childNodes];
  const keyed = new Map(existing.map((node) => [keyOf(node), node]));
  const unkeyed = existing.filter((node) => keyOf(node) === null).values();
  const children = [...template.childNodes].map((node) => {
    const key = keyOf(node);
    const match = key === null ? unkeyed.next().value : keyed.get(key);
    keyed.delete(key);
    return match?.nodeName === node.nodeName ? patch(match, node) : node;
  });

  const retained = new Set(children);
  for (const node of existing) if (!retained.has(node)) node.remove();
  let cursor = parent.firstChild;
  for (const node of children) {
    if (node === cursor) cursor = node.nextSibling;
    else parent.insertBefore(node, cursor);
  }
}

/**
 * @param {ChildNode} node
 * @param {ChildNode} template
 */
function patch(node, template) {
  if (!(node instanceof Element && template instanceof Element)) {
    if (node.nodeValue !== template.nodeValue) node.nodeValue = template.nodeValue;
    return node;
  }
  // Patching the children moves options out of the template, which can change its value.
  const selected = template instanceof HTMLSelectElement ? template.value : "";
  patchAttributes(node, template);
  patchChildren(node, template);
  if (node instanceof HTMLElement && template instanceof HTMLElement) {
    if (node.style.cssText !== template.style.cssText) node.style.cssText = template.style.cssText;
    for (const name of HANDLERS) Object.assign(node, { [name]: template[name] });
  }
  if (node instanceof HTMLInputElement && template instanceof HTMLInputElement) node.checked = template.checked;
  if (node instanceof HTMLSelectElement && node.value !== selected) node.value = selected;
  return node;
}

/**
 * @param {Element} element
 * @param {Element} template
 */
function patchAttributes(element, template) {
  for (const name of new Set([...element.getAttributeNames(), ...template.getAttributeNames()])) {
    // Styles go through the CSSOM, and the user decides whether a disclosure is open.
    if (name === "style" || name === "open") continue;
    const value = template.getAttribute(name);
    if (value === null) element.removeAttribute(name);
    else if (value !== element.getAttribute(name)) element.setAttribute(name, value);
  }
}

// Colors and text attributes from SGR escape sequences.

import { h } from "../shared/dom.js";
import { styled } from "../shared/render.js";

/**
 * @typedef {object} TextStyle
 * @property {string} [foreground] A CSS color.
 * @property {string} [background] A CSS color.
 * @property {boolean} [bold]
 * @property {boolean} [faint]
 * @property {boolean} [italic]
 * @property {boolean} [underline]
 * @property {boolean} [inverse]
 * @property {boolean} [strike]
 */

/** @type {TextStyle} */
export const DEFAULT_STYLE = Object.freeze({});

/** The eight standard colors, followed by their bright variants. */
const PALETTE = [
  "#8b98ab",
  "#ff8080",
  "#5fd38d",
  "#f0c55a",
  "#79b0ff",
  "#d79bf5",
  "#55d3de",
  "#d5dde8",
  "#9aa7b9",
  "#ffa3a3",
  "#8ce8b0",
  "#ffdf8a",
  "#a5cbff",
  "#e8bfff",
  "#8deaf2",
  "#ffffff",
];

/** @type {Record<number, TextStyle>} */
const ATTRIBUTES = {
  1: { bold: true },
  2: { faint: true },
  3: { italic: true },
  4: { underline: true },
  7: { inverse: true },
  9: { strike: true },
  22: { bold: false, faint: false },
  23: { italic: false },
  24: { underline: false },
  27: { inverse: false },
  29: { strike: false },
  39: { foreground: undefined },
  49: { background: undefined },
};

const FLAGS = /** @type {const} */ (["bold", "faint", "italic", "underline", "strike"]);

/** The codes that take a color as their arguments: foreground, background and underline color. */
const EXTENDED_COLORS = [38, 48, 58];

/**
 * Returns the style that results from an SGR sequence.
 * @param {TextStyle} previous
 * @param {string} parameters For example, `1;32` or `38:2::255:128:0`.
 */
export function applySgr(previous, parameters) {
  let style = previous;
  const remaining = parameters.split(";");
  while (remaining.length > 0) {
    const [code, ...subparameters] = String(remaining.shift()).split(":").map(Number);
    if (EXTENDED_COLORS.includes(code)) {
      const colorArguments =
        subparameters.length > 0 ? subparameters : remaining.splice(0, remaining[0] === "5" ? 2 : 4).map(Number);
      if (code !== 58) style = { ...style, [code === 38 ? "foreground" : "background"]: extendedColor(colorArguments) };
    } else {
      style = code === 0 ? DEFAULT_STYLE : { ...style, ...(ATTRIBUTES[code] ?? basicColor(code)) };
    }
  }
  return style;
}

/**
 * Returns a node that displays the text. The text is never parsed as markup.
 * @param {string} text
 * @param {TextStyle} style
 * @returns {Content}
 */
export function styledText(text, style) {
  if (style === DEFAULT_STYLE) return text;
  const foreground = style.inverse ? style.background : style.foreground;
  const background = style.inverse ? (style.foreground ?? PALETTE[7]) : style.background;
  const classes = [...FLAGS.filter((flag) => style[flag]), foreground && "foreground", background && "background"];
  const span = h("span", { class: classes.filter(Boolean).join(" ") }, text);
  return styled(span, { "--foreground": foreground ?? "", "--background": background ?? "" });
}

/**
 * @param {number} code
 * @returns {TextStyle}
 */
function basicColor(code) {
  const index = code % 10;
  if (index > 7) return {};
  /** @type {Record<number, TextStyle>} */
  const byBase = {
    30: { foreground: PALETTE[index] },
    40: { background: PALETTE[index] },
    90: { foreground: PALETTE[index + 8] },
    100: { background: PALETTE[index + 8] },
  };
  return byBase[code - index] ?? {};
}

/** @param {number[]} colorArguments `5, INDEX` for the 256-color palette, or `2, RED, GREEN, BLUE`. */
function extendedColor([mode, ...values]) {
  if (mode === 2) return values.length >= 3 ? `rgb(${values.slice(-3).join(" ")})` : undefined;
  const [index] = values;
  if (mode !== 5 || !(index <= 255)) return undefined;
  if (index < 16) return PALETTE[index];
  if (index >= 232)
    return `rgb(${Array(3)
      .fill(8 + 10 * (index - 232))
      .join(" ")})`;
  const levels = [36, 6, 1].map((divisor) => Math.floor((index - 16) / divisor) % 6);
  return `rgb(${levels.map((level) => level && 55 + 40 * level).join(" ")})`;
}

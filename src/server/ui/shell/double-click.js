// Makes a double click act once.
//
// The first click can finish its action and redraw the page before the second arrives, which would then repeat the
// action, undo it, or hit whatever is now under the pointer, such as the page beneath a dialog.

/** The default of most systems. A longer setting shows in the event's own count of clicks. */
const DOUBLE_CLICK_MS = 500;
const DOUBLE_CLICK_PX = 12;

/** @type {MouseEvent | null} */
let lastAccepted = null;
let wasOnButton = false;

export function ignoreDoubleClicks() {
  addEventListener("click", filterClick, { capture: true });
  addEventListener("keydown", filterKey, { capture: true });
}

/** @param {MouseEvent} event */
function filterClick(event) {
  if ((wasOnButton || isOnButton(event)) && isRepetition(event)) {
    event.preventDefault();
    event.stopImmediatePropagation();
  } else {
    lastAccepted = event;
    wasOnButton = isOnButton(event);
  }
}

/**
 * Holding Enter would otherwise click a button repeatedly, and confirm the dialog that it opens.
 * @param {KeyboardEvent} event
 */
function filterKey(event) {
  if (event.repeat && event.key === "Enter" && isOnButton(event)) event.preventDefault();
}

/** @param {MouseEvent} event */
function isRepetition(event) {
  if (event.detail > 1) return true;
  if (!lastAccepted || event.timeStamp - lastAccepted.timeStamp > DOUBLE_CLICK_MS) return false;

  // A key has no position. Enter in a field also clicks the form's button, but a form guards itself.
  if (event.detail === 0) return event.target === lastAccepted.target && event.target === document.activeElement;
  return Math.hypot(event.clientX - lastAccepted.clientX, event.clientY - lastAccepted.clientY) <= DOUBLE_CLICK_PX;
}

/** @param {Event} event */
function isOnButton({ target }) {
  return target instanceof Element && target.closest("button") !== null;
}

// Logging in and out. The node keeps the token in a cookie that scripts cannot read.

import { ask } from "../shared/api.js";
import { button, capitalize, elementById } from "../shared/controls.js";
import { h, refreshSoon } from "../shared/dom.js";
import { health } from "../shared/health.js";
import { readPreference, writePreference } from "./preferences.js";
import { setToken } from "../shared/permissions.js";
import { render } from "../shared/render.js";

/** @typedef {import("../../../../clients/typescript/src/schemas.js").Auth} Auth */
/** @typedef {{ message: string, details?: { reason?: string }, sentAt: number }} Rejection */

const LOGOUT_RETRY_MS = 1000;

/** @type {HTMLDialogElement | null} */
let loginDialog = null;
let loggedInAt = 0;

/** Returns whether the page is waiting for a token, without which the node rejects every request. */
export function isLocked() {
  return loginDialog !== null;
}

/** Reads the user and the token's permissions, which an administrator can change at any time. Never fails. */
export async function refreshSession() {
  // The login screen and the health banner already report a failure.
  const request = /** @type {Promise<Auth>} */ (ask("/v1/auth", "GET", undefined, { isLocal: true }));
  const auth = await request.catch(() => null);
  if (!auth) return;
  const { mode, you } = auth;
  setToken(mode === "require" ? you : null);
  render(
    elementById("user"),
    you && [
      h("span.truncate", { title: `Roles: ${you.roles.join(", ")}` }, you.user),
      button("Log out", logOut, { kind: "quiet" }),
    ],
  );
}

/**
 * Covers the page until the user logs in. A dialog leaves the view and any half-filled form intact underneath.
 * @param {Rejection} rejection
 */
export function showLogin(rejection) {
  // A slow request from before the login says nothing about the new token.
  if (loginDialog || rejection.sentAt < loggedInAt) return;
  const hadToken = rejection.details?.reason !== "no_token";
  const input = /** @type {HTMLInputElement} */ (
    h("input", {
      type: "password",
      required: true,
      autocomplete: "current-password",
      "aria-describedby": "login-error",
    })
  );
  const alert = h("p.refusal", { id: "login-error", role: "alert", hidden: true });

  /** @param {Event} event */
  async function onsubmit(event) {
    event.preventDefault();
    alert.hidden = true;
    try {
      await logIn(input.value.trim());
    } catch (error) {
      render(alert, capitalize(error instanceof Error ? error.message : String(error)));
      alert.hidden = false;
      input.select();
    }
  }

  const dialog = /** @type {HTMLDialogElement} */ (
    h(
      "dialog.login",
      { "aria-labelledby": "login-title", closedby: "none" },
      h("img", { src: "ui/icon.svg", alt: "", width: "48", height: "48" }),
      h("h1", { id: "login-title" }, "Log in to raftq"),
      h("p.dim", {}, hadToken ? `${capitalize(rejection.message)}.` : "This cluster requires a token."),
      h("form", { onsubmit }, h("label", {}, "Token", input), alert, h("button.primary", {}, "Log in")),
      h(
        "footer",
        {},
        h("p.dim", {}, "Need a token? An administrator can create one:"),
        h("pre", {}, "raftq token create NAME --role read"),
      ),
    )
  );
  lock(dialog);
}

/** Completes a logout that could not reach the node, even if the page has been closed since. */
export async function finishPendingLogout() {
  if (readPreference("logging-out")) await logOut();
}

/** @param {HTMLDialogElement} dialog */
function lock(dialog) {
  // Not every browser supports `closedby`.
  dialog.onclose = () => dialog === loginDialog && dialog.showModal();
  loginDialog = dialog;
  document.body.append(dialog);
  dialog.showModal();
}

/** @param {string} token */
async function logIn(token) {
  await ask("/v1/session", "POST", { token });
  loggedInAt = performance.now();
  await refreshSession();
  const dialog = loginDialog;
  loginDialog = null;
  dialog?.close();
  dialog?.remove();
  refreshSoon();
  await health();
}

/** Only a node can remove the cookie, so the page stays locked until it has reached one. */
async function logOut() {
  writePreference("logging-out", "true");
  const status = h("p.dim", { role: "status" });
  const properties = { "aria-label": "Logging out", closedby: "none" };
  lock(/** @type {HTMLDialogElement} */ (h("dialog.login", properties, h("h1", {}, "Logging out"), status)));
  elementById("main").replaceChildren();

  for (;;) {
    try {
      await ask("/v1/session", "DELETE");
      break;
    } catch {
      render(
        status,
        `Cannot reach ${location.host}. The logout completes when it responds, even if you close this page and return later. `,
        "Until then, this browser still holds your token. To remove it now, clear this site's cookies.",
      );
      await new Promise((resolve) => setTimeout(resolve, LOGOUT_RETRY_MS));
    }
  }

  writePreference("logging-out", "");
  // Reloading removes all of the user's data from the page.
  location.reload();
}

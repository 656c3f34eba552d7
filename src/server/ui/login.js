// Asks for a token when the node does, and lets the browser forget it.

import { ask } from "./api.js";
import { action, form, h, put, refreshSoon } from "./dom.js";
import { health } from "./health.js";
import { setToken } from "./permissions.js";

const place = document.getElementById("login"), corner = document.getElementById("user");
let asking = false, locked = false;

/** Whether the node waits for a token. Until it has one, it answers nothing else. */
export const isLocked = () => locked;

const capital = text => text[0].toUpperCase() + text.slice(1);
const question = reason => !reason || reason.details?.reason === "no_token"
  ? "This cluster requires a token. Its operator can give you one." : `Log in again. ${capital(reason.message)}.`;

async function logIn(reason) {
  if (asking) return;
  asking = locked = true;
  const given = await form(question(reason), "Log in", [{ name: "token", label: "Token", secret: true }],
    ({ token }) => ask("/v1/session", "POST", { token: token.trim() }));
  asking = false;
  locked = !given;
  put(place, given ? "" : h("span", {}, "This page needs a token. ", action("Log in", () => logIn())));
  if (!given) return;
  refreshSoon();
  await Promise.all([health(), greet()]);
}

// Who has closed the form is not asked again until he wants it.
addEventListener("unauthorized", ({ detail }) => { if (!locked) logIn(detail); });

// Nothing of what was on the screen stays there.
const logOut = async () => { await ask("/v1/session", "DELETE"); location.reload(); };

/** Says whose token the browser shows, if it shows one. */
export async function greet() {
  const { mode, you } = await ask("/v1/auth");
  setToken(mode === "require" ? you : null);
  put(corner, you ? h("span", {}, `${you.user} `, action("Log out", logOut)) : "");
}

/** What the token allows. */
export function rights() {
  const node = h("p");
  return { node, async refresh() {
    const { mode, you } = await ask("/v1/auth");
    const needed = { off: "Everyone who reaches this address may do everything.", observe: "No token is required yet. The log notes who would be refused." }[mode] ?? "A token is required.";
    put(node, `${needed}${you ? ` Yours is ${you.user}'s, with the roles ${you.roles.join(", ")}.` : ""}`);
  } };
}

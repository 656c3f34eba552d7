// Elements, texts and actions that all views share. Users' text gets into the page as text nodes only.

import { forgetUnansweredWrites, now, plain } from "./api.js";

/** An element: `h("td.number", { title: "..." }, "text", other)`. Children that are null or false are left out. */
export function h(what, properties = {}, ...children) {
  const [tag, ...classes] = what.split("."), made = document.createElement(tag);
  if (classes.length) made.className = classes.join(" ");
  for (const [name, value] of Object.entries(properties)) {
    if (name.startsWith("on") || name === "value" || typeof value === "boolean") made[name] = value;
    else if (value != null) made.setAttribute(name, value);
  }
  made.append(...children.flat(Infinity).filter(child => child != null && child !== false));
  return made;
}

/** Sets the content of an element, and touches nothing if it is the same: selections and focus stay. */
export function put(place, content) {
  if (content instanceof Node) {
    if (place.childNodes.length !== 1 || !place.firstChild.isEqualNode(content)) place.replaceChildren(content);
  } else if (place.textContent !== String(content ?? "") || place.firstElementChild) place.textContent = content ?? "";
}

const UNITS = [["d", 86400], ["h", 3600], ["min", 60], ["s", 1]];
/** 90 000 ms is "1 min 30 s". */
export function duration(ms) {
  if (ms < 1000) return `${Math.max(0, Math.round(ms))} ms`;
  if (ms < 10000) return `${(ms / 1000).toFixed(1)} s`;
  const seconds = Math.round(ms / 1000), at = UNITS.findIndex(([, size]) => seconds >= size);
  const [unit, size] = UNITS[at], [smaller, part] = UNITS[at + 1] ?? [];
  const rest = part ? Math.floor(seconds % size / part) : 0;
  return `${Math.floor(seconds / size)} ${unit}${rest && seconds < 10 * size ? ` ${rest} ${smaller}` : ""}`;
}
/** "06:10", whatever the country. */
export const clock = at => new Date(at).toLocaleTimeString("en-GB", { hour: "2-digit", minute: "2-digit" });
/** "06:10", "yesterday 06:10", "21 Dec 06:10". */
export function date(at) {
  const day = time => new Date(time).setHours(0, 0, 0, 0), days = Math.round((day(now()) - day(at)) / 86_400_000);
  const name = { 0: "", 1: "yesterday ", [-1]: "tomorrow " }[days];
  const isThisYear = new Date(at).getFullYear() === new Date(now()).getFullYear();
  return `${name ?? `${new Date(at).toLocaleDateString("en-GB", { day: "numeric", month: "short", ...(!isThisYear && { year: "numeric" }) })} `}${clock(at)}`;
}
const HOUR = 3_600_000;
/** "3 min ago" or "in 20 min", and from an hour on the time itself. The whole date is there on hover. */
export function when(at) {
  if (at == null) return "";
  const away = at - now(), size = UNITS.find(([, size]) => Math.abs(away) >= size * 1000);
  const distance = size ? `${Math.floor(Math.abs(away) / size[1] / 1000)} ${size[0]}` : "";
  const text = Math.abs(away) >= HOUR ? date(at) : !distance ? "now" : away < 0 ? `${distance} ago` : `in ${distance}`;
  const exact = new Date(at);
  return h("time", { datetime: exact.toISOString(), title: exact.toLocaleString() }, text);
}
/** "at 12:06, in 5 h", "tomorrow 01:10, in 7 h" */
export const coming = at => at - now() < HOUR ? when(at) : h("span", {}, date(at) === clock(at) && "at ", when(at), `, in ${duration(at - now())}`);
/** 5022 is "5,022". */
export const digits = many => many.toLocaleString("en");
/** 1536 MB are "1.5 GB". */
export const memory = mb => mb < 1024 ? `${digits(mb)} MB` : `${(mb / 1024).toFixed(mb % 1024 && mb < 10_240 ? 1 : 0)} GB`;
export const count = (many, one, more = `${one}s`) => `${digits(many)} ${many === 1 ? one : more}`;

/** A sentence of the node, with what it has between backquotes as code. */
export const sentence = text => h("span", {}, text.split("`").map((part, at) => at % 2 ? h("code", {}, part) : part));

/** A text that is too long loses its middle. */
export const shorten = (text, most = 100) => text.length <= most ? text : `${text.slice(0, most * 0.6)} … ${text.slice(-most * 0.35)}`;

const quoted = word => /^[\w@%+=:,./-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`;
/** What an op does, as one would type it. */
export function command(op) {
  const args = op.args ?? {};
  if (["exec", "exec_to_files", "exec_as"].includes(op.kind)) return args.shell ?? (args.argv ?? []).map(quoted).join(" ");
  if (op.kind === "sleep") return `sleep ${plain(args.seconds ?? "")}`;
  const body = op.body ?? op.args;
  return body == null ? op.kind : `${op.kind} ${plain(body)}`;
}

/** Asks before something is done. Resolves to false, to true, or to what was entered. */
export async function confirm(question, verb, field, more) {
  const answer = await form(question, verb, field ? [{ name: "value", ...field }] : [], undefined, more);
  return answer && field ? answer.value : Boolean(answer);
}

/** A command keeps pasted lines, which an `input` would join. Shift+Enter adds a line. */
function submitOnEnter(event) {
  if (event.key !== "Enter" || event.shiftKey || event.isComposing) return;
  event.preventDefault();
  event.target.form.requestSubmit();
}

/** Names the field of a refusal by its label instead of its name in the API. */
function refusalText({ message, details: { field, cause, min, max } = {} }, fields) {
  if (!field || !message.startsWith(`${field}: `)) return message;
  const isTime = cause === "out_of_range" && field.endsWith("_ms");
  const text = isTime ? `must be from ${duration(min)} to ${duration(max)}` : message.slice(field.length + 2);
  const label = fields.find(({ name, apiName = name }) => apiName === field)?.label;
  return label ? `${label}: ${text}` : message;
}

const TYPING_PAUSE_MS = 200;
/** Returns a function that shows in `place` what `explain` makes of the values, once the user has stopped typing. */
function explainer(explain, place, fields) {
  let latest = 0;
  return values => {
    clearTimeout(latest);
    place.ariaBusy = "true";
    const own = latest = setTimeout(async () => {
      const content = await (async () => explain(values))().catch(error => h("span.error-text", {}, refusalText(error, fields)));
      if (own !== latest) return;
      place.replaceChildren(h("div", {}, content));
      place.ariaBusy = null;
    }, TYPING_PAUSE_MS);
  };
}

function input({ value = "", hint, secret, choices, type }) {
  if (choices) return h("select", {}, Object.entries(choices).map(([name, text]) => h("option", { value: name, selected: name === String(value) }, text)));
  if (type === "command") return h("textarea", { value, placeholder: hint, rows: "1", onkeydown: submitOnEnter });
  const tag = type === "textarea" || /[\r\n]/.test(value) ? "textarea" : "input";
  return h(tag, { value: String(value ?? ""), placeholder: hint, autocomplete: secret ? "current-password" : "off", type: secret ? "password" : type });
}

/**
 * Asks for several things. Resolves to their values by name, or to false. If `run` fails, the refusal is shown and what was typed stays.
 * A value that nobody touched comes back as it was given, even if an input changes its line breaks. Enter does what the coloured button
 * says, except where something is destroyed. `about` stands below the question. Given all values, a field's `explain` resolves to what its
 * value means, and `isShown` says whether the field applies.
 */
export function form(question, verb, fields, run = () => {}, { destroys = false, about } = {}) {
  const given = fields.map(({ value }) => String(value ?? "")), refused = problem(), inputs = fields.map(input);
  const untouched = inputs.map(input => input.value);
  const labels = fields.map(({ label }, at) => h("label", {}, label, " ", inputs[at]));
  const meanings = fields.map(({ explain }) => explain && h("div.meaning", { "aria-live": "polite" }));
  const explainers = fields.map(({ explain }, at) => explain && explainer(explain, meanings[at], fields));
  const read = () => Object.fromEntries(fields.map(({ name }, at) => [name, inputs[at].value === untouched[at] ? given[at] || untouched[at] : inputs[at].value]));
  const update = () => {
    const values = read();
    fields.forEach(({ isShown }, at) => {
      labels[at].hidden = isShown?.(values) === false;
      if (meanings[at]) meanings[at].hidden = labels[at].hidden;
      if (!labels[at].hidden) explainers[at]?.(values);
    });
  };
  const done = async event => {
    event.preventDefault();
    // A disabled button would lose the focus.
    if (yes.ariaDisabled) return;
    yes.ariaDisabled = "true";
    const values = read();
    try {
      await run(values);
      dialog.answer = values;
      dialog.close();
    } catch (error) {
      refused.say(refusalText(error, fields));
      yes.ariaDisabled = null;
    }
  };
  const yes = h(destroys ? "button.main.bad" : "button.main", {}, verb), no = h("button", { type: "button", onclick: () => dialog.close() }, "Back");
  const dialog = h("dialog", { "aria-label": question }, h("form", { onsubmit: done, oninput: update }, h("p.question", {}, question), about && h("div.about", {}, about), labels.map((label, at) => [label, meanings[at]]), refused, h("p.buttons", {}, yes, no)));
  if (!document.querySelector("dialog[open]")) forgetUnansweredWrites();
  update();
  document.body.append(dialog);
  dialog.showModal();
  (inputs[0] ?? (destroys ? no : yes)).focus();
  return new Promise(resolve => {
    dialog.onclose = () => { dialog.remove(); resolve(dialog.answer ?? false); };
  });
}

/** A place for what went wrong. It stays until it is dismissed or the same is tried again. */
export function problem() {
  const text = h("span"), place = h("span.refusal", { role: "alert", hidden: true }, text, " ",
    h("button.quiet", { type: "button", onclick: () => { place.hidden = true; } }, "Dismiss"));
  place.say = message => { text.textContent = message ?? ""; place.hidden = !message; };
  return place;
}

/** A button with its refusal beside it. `run` may return a message about what was not done. */
export function action(label, run, place = problem()) {
  let busy = false;
  const button = h("button", { type: "button", onclick: async () => {
    if (busy) return;
    busy = true;
    place.say();
    try {
      place.say(await run());
    } catch (error) {
      place.say(error.message);
    } finally {
      busy = false;
    }
  } }, label);
  return h("span.action", {}, button, place.parentNode ? null : place);
}

/** What was typed, as a number if it is one. The node says what is wrong with anything else. */
export const typed = text => /^\s*-?\d+\s*$/.test(text) ? Number(text) : text.trim();

/** Lets the view ask the node again at once. */
export const refreshSoon = () => dispatchEvent(new Event("refresh"));

/** What to type first, with the address only if `raftq` would not find this node by itself. */
export function firstCommand(...words) {
  const isFound = ["127.0.0.1", "localhost"].includes(location.hostname) && ["7401", "7402", "7403"].includes(location.port);
  return h("pre", {}, `raftq ${isFound ? "" : `--server ${location.pathname === "/" ? location.host : "HOST:PORT"} `}${words.join(" ")}`);
}

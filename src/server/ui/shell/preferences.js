// Settings that the browser remembers. If the browser blocks storage, they last until the page is reloaded.

/** @type {Map<string, string>} */
const fallback = new Map();

/** @param {string} name */
export function readPreference(name) {
  try {
    return fallback.get(name) ?? localStorage.getItem(`raftq.${name}`);
  } catch {
    return null;
  }
}

/**
 * @param {string} name
 * @param {string} value
 */
export function writePreference(name, value) {
  try {
    localStorage.setItem(`raftq.${name}`, value);
  } catch {
    fallback.set(name, value);
  }
}

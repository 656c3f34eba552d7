// URLs of the views. A URL such as `#/jobs/17?queue=mail` holds all the state that a link needs to reproduce.

/** @returns {Route} */
export function currentRoute() {
  const [, path, query] = /^#?\/?([^?]*)\??(.*)$/s.exec(location.hash) ?? [];
  return { path: path.split("/").map(decodeSegment), query: new URLSearchParams(query) };
}

/**
 * Encodes parameters, omitting empty values.
 * @param {Params} params
 */
export function queryString(params) {
  const present = Object.entries(params).filter(([, value]) => value || value === 0);
  return String(new URLSearchParams(present.map(([name, value]) => [name, String(value)])));
}

/**
 * @param {string} path
 * @param {Params} [params]
 */
export function href(path, params = {}) {
  const query = queryString(params);
  return `#/${path}${query && `?${query}`}`;
}

/**
 * Returns the URL of a route's job list with different filters. The list restarts at its first page.
 * @param {Route} route
 * @param {Params} changes
 */
export function withFilters({ path, query }, changes) {
  return href(path.join("/"), { ...Object.fromEntries(query), after: null, ...changes });
}

/**
 * Returns the URL that opens a job. In the Jobs view, the list next to the job keeps its filters.
 * @param {number} id
 */
export function jobHref(id) {
  const { path, query } = currentRoute();
  return href(`jobs/${id}`, path[0] === "jobs" ? Object.fromEntries(query) : {});
}

/**
 * Returns the URL of a queue's page.
 * @param {string} name
 * @param {Params} [params]
 */
export function queueHref(name, params = {}) {
  return href(`queues/${encodeURIComponent(name)}`, params);
}

/** @param {string} segment */
function decodeSegment(segment) {
  try {
    return decodeURIComponent(segment);
  } catch {
    return segment;
  }
}

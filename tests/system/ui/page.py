"""The web UI as the tests see it. Every lookup waits, so a test does not depend on the speed of the machine."""

from __future__ import annotations

import os
import pathlib
import time
from collections.abc import Callable

from browser import ELEMENT_KEY, FIND, Browser
from polling import until

# Runs in every document before the UI's own code.
INSTRUMENTATION = """
window.test = { stubs: {}, statuses: {}, gates: {}, requests: [] };
const realFetch = window.fetch;
window.fetch = async (path, ...options) => {
  const lookUp = (table) => Object.entries(table).find(([part]) => path.includes(part))?.[1];
  test.requests.push(path);
  await lookUp(test.gates)?.promise;
  const stub = lookUp(test.stubs);
  return stub ? Response.json(stub, { status: lookUp(test.statuses) }) : realFetch(path, ...options);
};
// A notice hides itself after 15 s, which a busy machine could need to reach the Undo button.
const realSetTimeout = window.setTimeout;
window.setTimeout = (callback, delay, ...rest) => (delay === 15_000 ? 0 : realSetTimeout(callback, delay, ...rest));
"""

# The layout can shift between locating an element and clicking it. This suppresses a click that hits something else.
GUARD_CLICK = (
    FIND
    + """
test.guard?.abort();
test.guard = new AbortController();
sessionStorage.clicked = "";
addEventListener("click", (event) => {
  test.guard.abort();
  if (elements[0]?.contains(event.target)) return void (sessionStorage.clicked = "yes");
  event.preventDefault();
  event.stopImmediatePropagation();
}, { capture: true, signal: test.guard.signal });
"""
)

CHOOSE = """
const select = document.querySelector(`select[aria-label="${arguments[0]}"]`);
const option = [...(select?.options ?? [])].find(({ text }) => text === arguments[1]);
if (!option) return false;
select.value = option.value;
return select.dispatchEvent(new Event("change"));
"""

DIALOG_FIELD = """
const labels = [...document.querySelectorAll("dialog label")].filter((label) => label.checkVisibility());
const field = labels.find((label) => label.textContent.startsWith(arguments[0]))?.firstElementChild;
"""

CHOOSE_IN_DIALOG = """
const option = [...(field?.options ?? [])].find(({ text }) => text === arguments[1]);
if (!option) return false;
field.value = option.value;
return field.dispatchEvent(new Event("input", { bubbles: true }));
"""

AXE_VIOLATIONS = """
const rules = { "target-size": { enabled: true }, "label-content-name-mismatch": { enabled: true } };
return axe.run({ rules, resultTypes: ["violations"], preload: false }).then(({ violations }) => violations
  .filter(({ id, impact }) => ["serious", "critical"].includes(impact)
    || ["page-has-heading-one", "empty-table-header"].includes(id))
  .flatMap(({ id, nodes }) => nodes.map((node) => `${id}: ${node.html} ${node.failureSummary}`)));
"""

REFRESH_INTERVAL_S = 0.7


class Page:
    def __init__(self, browser: Browser, url: str) -> None:
        self.browser = browser
        self.url = url
        # Requesting refreshes makes the tests faster. A test of the periodic refresh turns this off.
        self.requests_refreshes = True

    def open(self, route: str = "") -> None:
        self.browser.go(f"{self.url}/#/{route}")

    def reload(self) -> None:
        self.browser.call("POST", "/refresh", {})

    def expect(self, probe: Callable[[], object], expected: object = True) -> None:
        """Waits until `probe` returns `expected`."""
        refreshed_at = time.monotonic()

        def matches() -> bool:
            nonlocal refreshed_at
            if self.requests_refreshes and time.monotonic() - refreshed_at > REFRESH_INTERVAL_S:
                self.browser.run("dispatchEvent(new Event('refresh'))")
                refreshed_at = time.monotonic()
            actual = probe()
            assert actual == expected, f"got {actual!r}"
            return True

        until(f"the page shows {expected!r}", matches)

    def see(self, selector: str, *parts: str) -> str:
        """Waits for a visible element that contains all parts, and returns its text with normalized whitespace."""
        matches = []

        def look() -> bool:
            texts = [" ".join(text.split()) for text in self.browser.texts(selector)]
            matches.extend(text for text in texts if all(part in text for part in parts))
            assert matches, f"no {selector} contains {parts}: {texts}"
            return True

        self.expect(look)
        return matches[0]

    def see_all(self, selector: str, expected: list[str]) -> None:
        self.expect(lambda: self.browser.texts(selector), expected)

    def see_none(self, selector: str) -> None:
        self.see_all(selector, [])
        # A closed dialog is invisible one frame before the UI handles the close event.
        self.browser.settle()

    def see_jobs(self, *jobs: int) -> None:
        self.see_all("td.id", [str(job) for job in jobs])

    def audit(self) -> None:
        """Checks the page's accessibility with axe-core."""
        if not self.browser.run("return 'axe' in window"):
            self.browser.run(pathlib.Path(os.environ["RAFTQ_AXE"]).read_text())
        # The audit spans several frames, so a refresh in between can produce a transient violation.
        self.expect(lambda: self.browser.run(AXE_VIOLATIONS), [])

    def click(self, selector: str, text: str | None = None) -> None:
        """Clicks as a user would. The driver rejects the click if another element covers the target."""

        def attempt() -> bool:
            element = self.browser.find(selector, text)
            self.browser.run(GUARD_CLICK, selector, text)
            self.browser.call("POST", f"/element/{element}/click", {})
            return until("the page responds", lambda: [self.browser.run("return sessionStorage.clicked")]) == ["yes"]

        self.expect(attempt)
        self.browser.settle()

    def log_in(self, token: str) -> None:
        self.fill(".login input", f"{token}\n")
        self.see_none(".login")

    def confirm(self, label: str) -> None:
        self.click("dialog button", label)

    def fill(self, selector: str, keys: str) -> None:
        element = until(f"{selector} exists", lambda: self.browser.find(selector))
        self.browser.call("POST", f"/element/{element}/clear", {})
        self.browser.send_keys(element, keys)

    def fill_dialog(self, label: str, keys: str) -> None:
        self.see("dialog label", label)
        element = self.browser.run(f"{DIALOG_FIELD} return field", label)[ELEMENT_KEY]
        self.browser.call("POST", f"/element/{element}/clear", {})
        self.browser.send_keys(element, keys)

    def choose_in_dialog(self, label: str, option: str) -> None:
        self.expect(lambda: self.browser.run(DIALOG_FIELD + CHOOSE_IN_DIALOG, label, option))

    def search(self, text: str) -> None:
        self.fill("#words", f"{text}\n")

    def choose(self, label: str, option: str) -> None:
        self.expect(lambda: self.browser.run(CHOOSE, label, option))
        self.browser.settle()

    def stub(self, path_part: str, response: object, status: int = 200) -> None:
        """Replaces the response to matching requests until the page is reloaded."""
        script = "const [part, response, status] = arguments; test.stubs[part] = response; test.statuses[part] = status"
        self.browser.run(script, path_part, response, status)

    def block(self, path_part: str) -> None:
        """Delays matching requests until `unblock`."""
        self.browser.run("test.requests = []; test.gates[arguments[0]] = Promise.withResolvers()", path_part)

    def unblock(self, path_part: str) -> None:
        self.browser.run("test.gates[arguments[0]].resolve()", path_part)

    def wait_for_requests(self, path_part: str, count: int = 1) -> None:
        """Waits for requests since the last call of `block` or `wait_for_refresh`."""
        script = "return test.requests.filter((path) => path.includes(arguments[0])).length"
        self.expect(lambda: self.browser.run(script, path_part) >= count)

    def wait_for_refresh(self, path_part: str) -> None:
        """Waits until a whole refresh, which requests the path once, has started and finished."""
        self.browser.run("test.requests = []")
        self.wait_for_requests(path_part, 2)


def row(job: int) -> str:
    """Returns the selector of a job's row in the list."""
    return f'.job-table tr[data-key="{job}"]'

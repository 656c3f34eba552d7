"""Controls are disabled, with a reason, if the token cannot use them."""

from cluster import HOUR_MS, Cluster, Node
from page import Page

# Each view, with a control that changes something.
VIEWS = {
    "": "Retry",
    "jobs/1": "Cancel",
    "queues": "Pause all",
    "queues/default": "Pause",
    "schedules": "Run now",
    "schedules/report": "Delete",
    "workers": "Configure",
    "cluster": "Stop accepting jobs",
}

ENABLED_ACTIONS = """
const verbs = `new retry rerun run start reschedule hold unhold cancel archive delete edit priority pause resume stop accept
  make configure disable enable fair`.split(/\\s+/);
return [...document.querySelectorAll("main :is(button, input):not([aria-disabled=true], :disabled)")]
  .map((control) => (control.ariaLabel ?? (control.closest("label") ?? control).textContent).trim())
  .filter((label) => verbs.includes(label.toLowerCase().split(/\\W/)[0]));
"""

REASON = """
const [selector, label] = arguments;
const control = [...document.querySelectorAll(selector)].find(({ textContent }) => textContent.trim() === label);
return control && (control.ariaDisabled === "true" ? control.title : "enabled");
"""


def expect_reason(page: Page, label: str, reason: str, selector: str = "main button") -> None:
    page.expect(lambda: page.browser.run(REASON, selector, label), reason)


def test_browse_with_read_token_disables_every_action(page: Page, cluster: Cluster, node: Node) -> None:
    node.submit_failure("boom", groups=["nightly"])
    node.submit_delayed(groups=["nightly"], limits=["smtp:3"])
    node.request("PUT", "schedules/report", {"cron": "0 0 29 2 *", "spec": {"sleep": 0}})
    node.request("PUT", "queues/mail", {"paused": True})
    node.request("PUT", "workers/lab", {"slots": 1, "ttl_ms": HOUR_MS, "named_resources": {"gpu": [1]}, "gpu_ids": ["0"]})

    cluster.require_tokens()
    page.open()
    page.log_in(cluster.create_token("ann", "read"))

    for route, label in VIEWS.items():
        page.open(route)
        page.see("main button[aria-disabled=true]", label)
        assert page.browser.run(ENABLED_ACTIONS) == [], route

    reason = "Requires the admin role. Your token has: read."
    expect_reason(page, "Stop accepting jobs", reason)
    page.click("button", "Stop accepting jobs")
    page.see("#error", reason)
    assert page.browser.texts("dialog") == []


def test_browse_with_restricted_token_follows_owner_and_queues(page: Page, cluster: Cluster, node: Node) -> None:
    cluster.require_tokens()
    others = node.submit_delayed()
    page.open(f"jobs/{others}")
    page.log_in(cluster.create_token("ann", "read,submit"))
    expect_reason(page, "Cancel", "Requires the operate role, because this belongs to runner.", ".panel button")
    submit = "return import('./ui/shared/api.js').then(({ ask }) => ask('/v1/jobs', 'POST', arguments[0]))"
    own_job = page.browser.run(submit, {"sleep": 0, "delay_ms": HOUR_MS})["results"][0]["id"]
    page.open(f"jobs/{own_job}")
    expect_reason(page, "Cancel", "enabled", ".panel button")

    page.open("workers")
    page.click("#user button", "Log out")
    page.log_in(cluster.create_token("bob", "operate", "--queue", "build-*"))
    expect_reason(page, "New limit", "This affects all queues. Your token is limited to: build-*.")
    page.open("schedules")
    expect_reason(page, "New schedule", "enabled")
    denial = "return import('./ui/shared/permissions.js').then(({ denial }) => denial('changeJobs', { queue: arguments[0] }))"
    assert page.browser.run(denial, "build-arm") is None
    assert "cannot access the queue mail" in page.browser.run(denial, "mail")

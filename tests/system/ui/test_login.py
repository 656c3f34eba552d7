"""Tokens, and the protection of a logged-in user from other websites."""

import http.server
import json
import threading
from collections.abc import Iterator

import pytest
from browser import ESCAPE
from cluster import HOST, Cluster, Node
from page import Page

TOKEN_FIELD = "dialog input[type=password]"

CROSS_SITE_REQUESTS = """
const [url, job] = arguments;
const credentials = "include";
const events = new Promise((resolve, reject) => {
  const stream = new EventSource(`${url}/v1/events?from=0.0`, { withCredentials: true });
  stream.onopen = resolve;
  stream.onerror = () => { stream.close(); reject(); };
});
return Promise.allSettled([
  events,
  fetch(`${url}/v1/jobs`, { credentials }),
  fetch(`${url}/v1/jobs`, { credentials, method: "POST", headers: { "content-type": "application/json" }, body: job }),
  fetch(`${url}/v1/jobs`, { credentials, method: "POST", mode: "no-cors", body: job }),
]).then((results) => results.map(({ status }) => status));
"""

CROSS_SITE_FORM = """
const [url, job] = arguments;
const [name, value] = job.split("=");
const form = Object.assign(document.createElement("form"), { method: "post", enctype: "text/plain", action: `${url}/v1/jobs` });
form.append(Object.assign(document.createElement("input"), { name, value }));
document.body.append(form);
form.submit();
"""


class EmptyPage(http.server.BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.send_response(200)
        self.send_header("content-type", "text/html")
        self.end_headers()


@pytest.fixture
def other_site_port() -> Iterator[int]:
    with http.server.ThreadingHTTPServer((HOST, 0), EmptyPage) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield server.server_port
        server.shutdown()


def require_token(cluster: Cluster, role: str) -> str:
    token = cluster.create_token(role, role)
    cluster.administer("auth", "require", "--same-user")
    return token


def test_log_in_with_keyboard_continues_and_log_out_clears_page(page: Page, cluster: Cluster, node: Node) -> None:
    job = node.submit_delayed(name="nightly")
    token = require_token(cluster, "read")
    page.open(f"jobs/{job}")
    page.see(f"{TOKEN_FIELD}:focus")

    page.fill(TOKEN_FIELD, f"{token[:-9]}\n")
    page.see("dialog [role=alert]", "token")
    page.audit()

    page.fill(TOKEN_FIELD, f"{token}\n")
    page.see(".panel h2", "nightly")
    assert page.browser.run("return document.cookie") == ""

    page.reload()
    page.see(".panel h2", "nightly")

    page.click("#user button", "Log out")
    page.expect(lambda: page.browser.run("return document.body.textContent.includes('nightly')"), False)
    page.see(TOKEN_FIELD)


def test_log_in_as_submitter_leads_to_own_jobs(page: Page, cluster: Cluster) -> None:
    token = require_token(cluster, "submit")
    page.open("queues")
    page.see(f"{TOKEN_FIELD}:focus")
    page.browser.press(ESCAPE)
    page.see(".login h1", "Log in to raftq")

    page.fill(TOKEN_FIELD, f"{token}\n")
    page.see("#user", "submit")

    page.click("#views a", "Overview")
    page.click(".stale a", "See your jobs")
    page.see_none(".banner, .health-pill")

    page.click(".page-header button", "New job")
    page.fill_dialog("Command", "echo mine\n")
    page.see("pre[aria-label=Output]", "mine")
    page.see(".job-table .badge", "succeeded")
    page.see_none(".stale")


def test_revoke_token_during_edit_keeps_form_through_login(page: Page, cluster: Cluster) -> None:
    token = require_token(cluster, "operate")
    page.open("schedules")
    page.log_in(token)
    page.click("button", "New schedule")
    page.fill_dialog("Name", "half-typed")

    session_token = page.browser.run("return fetch('v1/auth').then((response) => response.json())")["you"]["token"]
    cluster.administer("token", "revoke", session_token)
    page.see(".login", "revoked")

    page.log_in(cluster.create_token("operate", "operate"))
    assert page.browser.run("return document.querySelector('dialog input').value") == "half-typed"


def test_visit_other_site_while_logged_in_cannot_use_session(
    page: Page, cluster: Cluster, node: Node, other_site_port: int
) -> None:
    token = require_token(cluster, "submit")
    page.open("jobs")
    page.fill(TOKEN_FIELD, f"{token}\n")
    page.see("#user", "submit")

    before = cluster.administer("list", "-o", "id,name")
    job = json.dumps({"name": "forged", "shell": "a=b"})
    # Cookies ignore ports, so the browser sends the session cookie along from the first of these sites.
    for host in (HOST, "other-site.test"):
        page.browser.go(f"http://{host}:{other_site_port}/")
        assert page.browser.run(CROSS_SITE_REQUESTS, node.url, job) == ["rejected"] * 3 + ["fulfilled"]
        page.browser.run(CROSS_SITE_FORM, node.url, job)
        page.see("body", '"error"')

    # DNS rebinding makes the other site's name resolve to the node.
    page.browser.go(f"http://other-site.test:{node.address.rpartition(':')[2]}/v1/jobs")
    page.see("body", '"error"')
    assert cluster.administer("list", "-o", "id,name") == before

    # The browser logs the blocked requests as errors.
    page.browser.take_log()


def test_log_out_without_node_locks_page_and_completes_later(page: Page, cluster: Cluster, node: Node) -> None:
    node.submit_delayed(name="nightly")
    token = require_token(cluster, "read")
    page.open("jobs")
    page.log_in(token)
    page.see(".job-table", "nightly")

    page.stub("/v1/session", {}, 502)
    page.click("#user button", "Log out")
    page.see(".login", "Cannot reach")
    page.see_none(".job-table")

    # This also removes the stub.
    page.reload()
    page.see(TOKEN_FIELD)


def test_edit_schedule_with_another_token_keeps_tenant_and_submitter(page: Page, cluster: Cluster, node: Node) -> None:
    node.request("PUT", "schedules/report", {"every_ms": 3_600_000, "spec": {"shell": "true", "tenant": "acme"}})
    before = node.get("schedules/report")
    token = cluster.create_token("eve", "operate", "--queue", "default", "--tenant", "other")
    require_token(cluster, "read")

    page.open("schedules/report")
    page.log_in(token)
    page.click(".page-header button", "Edit")
    page.fill_dialog("Interval", "2h\n")
    page.see("[aria-label='Next runs']", "Every 2 h")

    after = json.loads(cluster.administer("--json", "schedule", "show", "report"))
    assert (after["created_by"], after["spec"]) == (before["created_by"], before["spec"])

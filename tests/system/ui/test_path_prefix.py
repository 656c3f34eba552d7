"""The UI under a path prefix, behind real proxies with the configurations in docs/proxies/."""

import contextlib
import os
import pathlib
import socket
import subprocess
from collections.abc import Iterator

import pytest
from cluster import HOST, Cluster, Node
from local_cluster import ROOT, reserve_port
from page import Page
from polling import until

# Returns the URLs that the page has requested or links to, and that leave the prefix.
OUTSIDE_PREFIX = """
const requested = performance.getEntriesByType("resource").map(({ name }) => name);
const linked = [...document.querySelectorAll("[href], [src]")].map((element) => element.href ?? element.src);
return [...requested, ...linked].filter((url) => !url.startsWith(arguments[0]));
"""

FIRST_EVENTS = """
return fetch("v1/events?from=0.0").then(async ({ body }) => {
  for await (const text of body.pipeThrough(new TextDecoderStream())) if (text.includes("data: ")) return text;
});
"""


@contextlib.contextmanager
def proxy(example: str, nodes: list[Node], directory: pathlib.Path) -> Iterator[str]:
    """Runs a proxy for three addresses, and yields its URL with the prefix."""
    programs = pathlib.Path(os.environ["RAFTQ_PROXIES"]) / "usr"
    config = (ROOT / "docs/proxies" / example).read_text()
    for number, node in enumerate(nodes, start=1):
        config = config.replace(f"10.0.0.{number}:7401", node.address)

    with reserve_port(HOST) as reservation:
        port = reservation.getsockname()[1]
        config = config.replace("listen 80", f"listen {HOST}:{port}").replace("bind :80", f"bind {HOST}:{port}")
        path = directory / example
        command = [programs / "sbin/haproxy", "-db", "-f", path]
        if example.startswith("nginx"):
            # The UI must not depend on this header, because it cannot follow a redirect to the leader.
            config = config.replace("proxy_set_header raftq-forward 1;", "")
            kinds = ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
            paths = "".join(f"{kind}_temp_path {directory / kind};" for kind in kinds)
            config = f"daemon off; master_process off; pid nginx.pid; events {{}} http {{ access_log off; {paths}\n{config}}}"
            command = [programs / "sbin/nginx", "-p", directory, "-e", "stderr", "-c", path]
        path.write_text(config)

        libraries = os.pathsep.join(map(str, (programs / "lib").glob("*-linux-gnu")))
        with subprocess.Popen(command, env={"LD_LIBRARY_PATH": libraries}) as process:
            try:
                until("the proxy listens", lambda: socket.create_connection((HOST, port))).close()
                yield f"http://{HOST}:{port}/raftq"
            finally:
                process.kill()


@pytest.mark.parametrize("cluster_size", [3])
def test_use_followers_under_prefix_stays_under_prefix(page: Page, cluster: Cluster, tmp_path: pathlib.Path) -> None:
    leader = cluster.leader()
    first, second = (node for node_id, node in cluster.nodes.items() if node_id != leader)
    # Only long output has a download link.
    first.request("PUT", "schedules/team%2Freport", {"cron": "0 0 29 2 *", "spec": {"shell": "seq 2000; echo proxied"}})
    cluster.require_tokens()
    token = cluster.create_token("ann", "admin")

    with proxy("nginx-prefix.conf", [first, second, first], tmp_path) as url:
        page.browser.go(f"{url}#/schedules")
        page.log_in(token)
        page.click("button", "Run now")
        page.click("#notice a", "Show")
        page.see("pre[aria-label=Output]", "proxied")

        page.see("a[download]")
        assert page.browser.run(OUTSIDE_PREFIX, f"{url}/") == []
        download = "return fetch(document.querySelector('a[download]').href).then((response) => response.text())"
        assert page.browser.run(download).endswith("2000\nproxied\n")
        assert '"job":' in page.browser.run(FIRST_EVENTS)

        page.click("#views a", "Cluster")
        page.see(".member.leader", f"Node {leader}")
        assert "this node" not in page.see(".topology")
        cluster.close()
        page.see(".banner.critical", "Cannot reach the cluster")


def test_open_prefix_without_slash_adds_it(page: Page, node: Node, tmp_path: pathlib.Path) -> None:
    """Unlike nginx, HAProxy does not redirect such a request."""
    with proxy("haproxy-prefix.cfg", [node] * 3, tmp_path) as url:
        page.browser.go(f"{url}#/workers")
        page.see(".worker")
        assert page.browser.run("return location.href") == f"{url}/#/workers"

"""The Cluster view, and the UI while nodes fail."""

import pytest
from cluster import Cluster, Node
from page import Page, row
from polling import until
from terminal import screen, terminal

STEP_MS = 10_000
ANIMATIONS = "return document.getAnimations().length"


def member(node_id: int, state: str) -> str:
    return f".member.{state}[data-key='{node_id}']"


def test_change_settings_shows_new_values(page: Page, node: Node) -> None:
    page.open("cluster")

    page.click(".policy [data-key=delete_after_ms] button")
    page.fill("dialog input", "30 days\n")
    page.see(".policy li", "Delete finished jobs after", "30 d")
    assert node.get("policy")["delete_after_ms"] == 30 * 86_400_000

    page.click("button", "Stop accepting jobs")
    page.fill_dialog("Reason", "<b>new disks</b>\n")
    page.see("[aria-label=Submissions]", "rejected", "<b>new disks</b>")

    page.click("[aria-label=Submissions] button", "Accept jobs")
    page.see("[aria-label=Submissions]", "The cluster is not drained.")


@pytest.mark.parametrize("cluster_size", [3])
def test_watch_failover_from_follower_shows_roles_terms_and_lag(page: Page, cluster: Cluster) -> None:
    old_leader = cluster.leader()
    page_node, other_follower = (node_id for node_id in cluster.nodes if node_id != old_leader)
    node = cluster.nodes[page_node]
    page.url = node.url
    page.requests_refreshes = False

    page.open("cluster")
    page.see(member(old_leader, "leader"))
    page.see(member(other_follower, "follower"), "in sync")
    page.see(".cluster-summary", "3 of 3", "tolerates 1 failure")
    assert page.browser.run(ANIMATIONS) > 0
    page.browser.devtools("Emulation.setEmulatedMedia", features=[{"name": "prefers-reduced-motion", "value": "reduce"}])

    cluster.kill(old_leader)
    job = node.submit_delayed()
    new_leader = cluster.leader()
    term = node.get("cluster")["term"]
    page.see(member(new_leader, "leader"), f"Term {term}")
    assert page.browser.run(ANIMATIONS) == 0
    assert "Make leader" not in page.see(member(old_leader, "unreachable"), "Lag ~", "entr")
    page.see(".events li", f"Node {new_leader} became the leader", f"Term {term}", f"took over from node {old_leader}")
    page.see(f".lane[aria-label^='Node {old_leader}: leader'][aria-label$='then unreachable']")
    # Jobs still run, so the banner is amber and not red.
    page.see(".banner.warning", f"Node {old_leader}")
    page.audit()

    page.open("jobs")
    page.see(row(job))
    page.open("workers")
    page.see(".worker", f"Node {old_leader} is unreachable")

    # A new page has not seen the failover, so it cannot date it.
    page.open("cluster")
    page.reload()
    page.see(".events li", f"Node {new_leader} is the leader", "earlier")
    page.see(".events li", f"Node {old_leader} is unreachable", "earlier")
    page.see_none(".events time")

    cluster.start()
    page.see(".events li:has(time)", f"Node {old_leader} is back", "Down for at least")
    page.see(member(old_leader, "follower"), "in sync")

    page.click(f"{member(old_leader, 'follower')} button", "Make leader")
    page.confirm("Make leader")
    page.see(member(old_leader, "leader"))

    cluster.kill(other_follower)
    cluster.kill(old_leader)
    page.see(".vacancy", "No leader", "An election needs 2 of 3 votes.")
    page.see(".banner.critical", "The cluster has no leader")

    cluster.kill(page_node)
    page.see(member(page_node, "unreachable"), "Reconnecting")
    page.see(".banner.critical", f"Cannot reach node {page_node}")
    page.see(f".banner a[href='{cluster.nodes[other_follower].url}/#/cluster']", f"Open node {other_follower}")
    page.see_none(".stale")

    page.browser.emulate(360, 800, "dark")
    page.audit()


@pytest.mark.parametrize("cluster_size", [3])
def test_restart_node_keeps_chart_history_without_gap(page: Page, cluster: Cluster) -> None:
    page_node, *others = cluster.nodes.values()
    page_node.submit(sleep=0, queue="idle")

    def steps(node: Node, history: str = "hour") -> set[int]:
        return {timestamp // STEP_MS for timestamp in node.get(f"stats/history?range={history}")["at"]}

    before = until("the node has a sample", lambda: steps(page_node))
    since = page_node.get("stats/history")["since"]
    cluster.kill(1)
    missed = until("a step is missed", lambda: {step for step in steps(others[0]) & steps(others[1]) if step > max(before)})
    cluster.start()
    # A request for the hourly history fills gaps only up to the node's newest sample, so this polls another history.
    until("the node has a new sample", lambda: max(steps(page_node, "day")) > max(missed))
    until("the gap is filled", lambda: steps(page_node) >= before | missed)
    assert page_node.get("stats/history")["since"] <= since
    page.open("?chart=backlog")
    page.see(".bar .waiting")


def test_run_command_on_terminal_erases_progress_line(cluster: Cluster, node: Node) -> None:
    lines = screen(terminal([str(cluster.program), "--server", node.address, "--timeout", "90s", "cancel", "999999"], 200, 30))
    assert lines[0].startswith("raftq: "), lines
    assert "999999" in lines[0], lines


def test_show_cut_off_node_does_not_deny_the_leader(page: Page, node: Node) -> None:
    page.open("cluster")
    problem = {"code": "no_leader", "level": "critical", "node": 1, "text": "Node 1 is cut off from the leader."}
    page.stub("/v1/health", {**node.get("health"), "problems": [problem]})
    page.stub("/v1/cluster", {**node.get("cluster"), "leader": None, "role": "follower"})

    page.see(".vacancy", "Node 1 is cut off", "The other members have a leader")
    page.see(".cluster-summary", "Unreachable", "from node 1")
    assert "no leader" not in page.see("main").lower()

"""The Cluster view, and the UI while nodes fail."""

import pytest
from cluster import Cluster, Node
from page import Page, row
from polling import until
from terminal import screen, terminal

STEP_MS = 10_000


def test_change_policy_shows_new_value(page: Page, node: Node) -> None:
    page.open("cluster")
    page.see("table[aria-label=Policy]", "Delete archived jobs")
    position = page.browser.texts("table[aria-label=Policy] td:first-child").index("Delete archived jobs after") + 1
    rule = f"table[aria-label=Policy] tbody tr:nth-child({position})"
    page.click(f"{rule} button")
    page.fill("dialog input", "30 d\n")
    page.see(rule, "30 d")
    assert node.get("policy")["delete_after_ms"] == 30 * 86_400_000


@pytest.mark.parametrize("cluster_size", [3])
def test_kill_nodes_keeps_page_working_and_then_names_other_members(page: Page, cluster: Cluster) -> None:
    leader = cluster.leader()
    own, other = (node_id for node_id in cluster.nodes if node_id != leader)
    page.url = cluster.nodes[own].url
    page.open("jobs")
    page.see(".health-pill")
    cluster.kill(leader)
    page.see(row(cluster.nodes[own].submit_delayed()))
    # Jobs still run, so the banner is amber and not red.
    page.see(".banner.warning", f"Node {leader}")
    page.open("workers")
    page.see(".worker", f"Node {leader} is unreachable")
    page.open("cluster")
    assert "Make leader" not in page.see("tr:has(.badge.failed)", f"Node {leader}")
    cluster.kill(own)
    page.see(".banner.critical .elsewhere", cluster.nodes[other].address)


@pytest.mark.parametrize("cluster_size", [3])
def test_restart_node_keeps_chart_history_without_gap(page: Page, cluster: Cluster) -> None:
    own, *others = cluster.nodes.values()
    own.submit(sleep=0, queue="idle")

    def steps(node: Node, history: str = "hour") -> set[int]:
        return {at // STEP_MS for at in node.get(f"stats/history?range={history}")["at"]}

    before = until("the node has a sample", lambda: steps(own))
    since = own.get("stats/history")["since"]
    cluster.kill(1)
    missed = until("a step is missed", lambda: {step for step in steps(others[0]) & steps(others[1]) if step > max(before)})
    cluster.start()
    # A request for the hourly history fills gaps only up to the node's newest sample, so this polls another history.
    until("the node has a new sample", lambda: max(steps(own, "day")) > max(missed))
    until("the gap is filled", lambda: steps(own) >= before | missed)
    assert own.get("stats/history")["since"] <= since
    page.open("?chart=backlog")
    page.see(".bar .waiting")


def test_run_command_on_terminal_erases_progress_line(cluster: Cluster, node: Node) -> None:
    lines = screen(terminal([str(cluster.program), "--server", node.address, "--timeout", "90s", "cancel", "999999"], 200, 30))
    assert lines[0].startswith("raftq: ") and "999999" in lines[0], lines

"""The Workers view."""

from cluster import HOUR_MS, Cluster, Node
from page import Page, row


def test_show_worker_has_slots_resources_and_jobs(page: Page, cluster: Cluster, node: Node) -> None:
    cluster.start_worker("studio", "--queue", "films", "--slots", "4", "--cores", "8", "--ram", "16G")
    job = node.submit(sleep=3600, name="render", queue="films", needs={"cores": 2, "ram_mb": 4096})
    page.open("workers")
    page.see(".worker[aria-label=studio]", "films", "1 of 4 busy", "2 of 8 reserved", "4 GB of 16 GB reserved", "render")
    assert len(page.browser.texts(".worker[aria-label=studio] .slots .busy")) == 1
    page.click(".running-jobs a", str(job))
    page.see(row(job), "on studio")


def test_show_worker_without_heartbeat_is_unresponsive(page: Page, node: Node) -> None:
    node.request("PUT", "workers/studio", {"slots": 1, "ttl_ms": HOUR_MS, "metadata": {"heartbeat_ms": 1}})
    job = node.submit(body="reel", queue="films", lease_ms=HOUR_MS)
    node.request("POST", "claim", {"worker": {"id": "studio"}, "ids": [job], "start": True})
    page.open("jobs")
    page.see(row(job), "studio is unresponsive for")
    page.open("workers")
    page.see(".worker[aria-label=studio] .badge", "unresponsive for")


def test_add_worker_hint_on_loopback_includes_server(page: Page) -> None:
    page.open("workers")
    page.see_all("main pre", ["raftq --server HOST:PORT worker --queue default"])


def test_configure_pool_and_limit_saves_them(page: Page, node: Node) -> None:
    page.open("workers")
    page.click("button", "Configure")
    page.fill_dialog("Slots", "5")
    page.fill_dialog("Queues", "default, mail\n")
    page.see(".worker", "0 of 5 busy", "mail")
    page.click("button", "Disable")
    page.confirm("Disable")
    page.see(".worker .badge", "disabled")
    page.click("button", "New limit")
    page.fill_dialog("Name", "database")
    page.fill_dialog("Maximum", "4\n")
    page.see(".limits", "database", "0 of 4 running")
    assert node.get("limits/database")["max"] == 4

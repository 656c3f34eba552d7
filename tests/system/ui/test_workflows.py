"""The steps of a workflow in the job panel."""

from cluster import HOUR_MS, Node
from leases import call, claim
from page import Page


def test_open_workflow_follows_children_and_sends_signal(page: Page, node: Node) -> None:
    job = node.submit(kind="album", queue="albums")
    steps = [
        {"name": "list", "type": "run", "result": ["<b>a.jpg</b>"], "wall_ms": 1500},
        {"name": "resize", "type": "children", "jobs": [{"kind": "resize", "queue": "photos"}] * 25},
        {"name": "approval", "type": "signal", "timeout_ms": 5 * HOUR_MS},
    ]
    call(node, claim(node, "albums"), "suspend", steps=steps)
    page.open(f"jobs/{job}")
    page.see(".panel .callout", "Waiting for 25 child jobs of step resize", "Waiting for signal approval; times out")
    page.see(".step", "succeeded", "list", '["<b>a.jpg</b>"]', "1.5 s")

    call(node, claim(node, "photos"), "finish", outcome="success", result=640)
    failed = claim(node, "photos")
    call(node, failed, "finish", outcome="failure", fail_reason="exception", error="not an image")
    page.see(".step", "resize", "1 failed, 23 waiting, 1 succeeded")
    page.see(".steps ul li:first-child", "failed", f"job {failed['job']} resize", "not an image")

    page.click(".steps button", "Send signal")
    page.fill_dialog("Value", "yes\n")
    page.see("dialog [role=alert]", "not valid JSON")
    page.fill_dialog("Value", "[12345678901234567890123]\n")
    page.see(".step", "succeeded", "approval", "[12345678901234567890123]")
    page.see_none(".steps button")
    page.click("#notice button[aria-label=Close]")

    page.click(".steps a", f"job {failed['job']}")
    page.see(".panel h2", f"Job {failed['job']}")
    page.click(".milestones a", f"job {job}")
    page.click(".steps a", "Show all children")
    page.expect(lambda: len(page.browser.texts("td.id")), 25)

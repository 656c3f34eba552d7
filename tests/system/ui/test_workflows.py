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


def test_recover_workflow_shows_running_step_final_run_and_stored_failure(page: Page, node: Node) -> None:
    job = node.submit(kind="order", queue="orders", retries=0)
    node.request("POST", f"jobs/{job}/signals", {"name": "paid"})
    lease = claim(node, "orders", step_outcomes=True)
    steps = [
        {"name": "charge", "type": "run", "result": "x" * 300 + " end"},
        {"name": "card", "type": "run", "abandoned": True},
    ]
    call(node, lease, "record", steps=steps, running=[{"name": "ship"}])
    call(node, lease, "touch", progress={"text": "turn 3"})
    page.open(f"jobs/{job}")
    page.see(".step", "abandoned", "card")
    page.see(".step", "running", "ship")
    page.see(".panel", "Signals stored for a later wait: paid (1)")
    page.click(".panel button", "Show all results")
    page.click("dialog summary", "charge: succeeded")
    page.see("dialog details", "x end")
    page.click("dialog button", "Close")

    call(node, lease, "finish", outcome="failure", fail_reason="time", error="too slow")
    page.see(".step", "interrupted", "ship")
    page.see(".panel", "Final run, in which the unfinished step fails: too slow", "turn 3")
    page.click(".panel .actions button", "Cancel")
    page.see("dialog", "These workflows have already run steps")
    page.click("dialog button", "Back")

    lease = claim(node, "orders", step_outcomes=True)
    steps = [{"name": "ship", "type": "run", "error": "too slow"}, {"name": "alert", "type": "run"}]
    call(node, lease, "record", steps=steps, running=[])
    call(node, lease, "finish", outcome="failure", fail_reason="step_failed", retryable=False)
    page.click(".panel button", "Retry from step ship")
    page.click("dialog button", "Retry from step ship")
    page.see(".step", "retrying", "alert")

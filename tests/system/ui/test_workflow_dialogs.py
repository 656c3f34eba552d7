"""A workflow's dialogs act on what they show, or fail."""

import pytest
from cluster import Node
from leases import call, claim
from page import Page


def wait_for_approval(node: Node, step: str) -> None:
    lease = claim(node, "deploys")
    recorded = call(node, lease, "record", steps=[{"name": f"build {step}", "type": "run"}])
    steps = [{"name": step, "type": "signal", "signal": "approve"}]
    call(node, lease, "suspend", since=recorded["steps"]["version"], steps=steps)


def step_statuses(node: Node, job: int) -> dict[str, str]:
    return {step["name"]: step["status"] for step in node.get(f"jobs/{job}/steps")["steps"]}


def test_signal_from_dialog_of_ended_step_approves_no_later_step(page: Page, node: Node) -> None:
    job = node.submit(kind="deploy", queue="deploys")
    wait_for_approval(node, "staging")
    page.open(f"jobs/{job}")
    page.click(".steps button", "Send signal")
    page.see("dialog", "to step staging")

    approval = {"name": "approve", "step": "staging", "key": "colleague"}
    assert node.request("POST", f"jobs/{job}/signals", approval)["changed"]
    assert not node.request("POST", f"jobs/{job}/signals", approval)["changed"]
    wait_for_approval(node, "production")
    page.confirm("Send")

    page.see("dialog [role=alert]", "step 'staging' is not waiting")
    assert step_statuses(node, job)["production"] == "waiting"
    assert not node.get(f"jobs/{job}/steps/summary").get("signals")


def test_signal_from_dialog_after_timeout_fails(page: Page, node: Node) -> None:
    job = node.submit(kind="deploy", queue="deploys")
    call(node, claim(node, "deploys"), "suspend", steps=[{"name": "approve", "type": "signal", "timeout_ms": 1}])
    page.expect(lambda: step_statuses(node, job), {"approve": "timeout"})

    summary = node.get(f"jobs/{job}/steps/summary")
    summary["steps"][0]["status"] = "waiting"
    page.open("jobs")
    page.stub("/steps/summary", summary)
    page.open(f"jobs/{job}")
    page.click(".steps button", "Send signal")
    page.confirm("Send")
    page.see("dialog [role=alert]", "step 'approve' is not waiting")


@pytest.mark.parametrize(("choice", "quote"), [("quote", "reopened"), ("After the recorded steps", "success")])
def test_edit_arguments_of_workflow_requires_choosing_its_restart(page: Page, node: Node, choice: str, quote: str) -> None:
    job = node.submit(kind="order", queue="orders", args={"amount": 500}, retries=0)
    lease = claim(node, "orders")
    call(node, lease, "record", steps=[{"name": name, "type": "run"} for name in ("log in", "quote")])
    call(node, lease, "finish", outcome="failure", fail_reason="exception", retryable=False)

    page.open(f"jobs/{job}")
    page.click(".panel button", "Edit and retry")
    page.fill_dialog("Arguments", '{"amount": 5}')
    page.confirm("Save and retry")
    page.see("dialog [role=alert]", "Choose where the workflow restarts")
    assert node.field("ops", job)[0][0]["args"] == {"amount": 500}

    page.choose_in_dialog("Restart from", choice)
    page.see("dialog .meaning", "step")
    page.confirm("Save and retry")
    node.wait_for("queued", job)
    assert node.field("ops", job)[0][0]["args"] == {"amount": 5}
    assert step_statuses(node, job) == {"log in": "success", "quote": quote}


def test_edit_arguments_of_waiting_workflow_offers_steps_only_on_hold(page: Page, node: Node) -> None:
    job = node.submit(kind="deploy", queue="deploys", args=1)
    wait_for_approval(node, "staging")
    page.open(f"jobs/{job}")
    page.click(".panel button", "Edit")
    page.fill_dialog("Arguments", "2")
    page.see_all("dialog option", ["Choose a step", "After the recorded steps"])
    page.see("dialog .meaning", "on hold first")
    page.choose_in_dialog("Restart from", "After the recorded steps")
    page.confirm("Save")
    page.see("[data-key=input]", "2")

    page.click(".panel button", "Hold")
    page.see(".panel > header", "on hold")
    page.click(".panel button", "Edit")
    page.fill_dialog("Arguments", "3")
    page.choose_in_dialog("Restart from", "build staging")
    page.confirm("Save")
    page.see("#notice", "from step build staging")

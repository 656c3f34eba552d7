"""The steps of a workflow in the job panel."""

from cluster import HOUR_MS, Node
from leases import call, claim
from page import Page


def test_open_workflow_follows_children_and_sends_signal(page: Page, node: Node) -> None:
    job = node.submit(kind="album", queue="albums")
    lease = claim(node, "albums")
    recorded = call(node, lease, "record", steps=[{"name": "list", "type": "run", "result": ["<b>a.jpg</b>"], "wall_ms": 1500}])
    steps = [
        {"name": "resize", "type": "children", "jobs": [{"kind": "resize", "queue": "photos"}] * 25},
        {"name": "approval", "type": "signal", "timeout_ms": 5 * HOUR_MS},
    ]
    call(node, lease, "suspend", since=recorded["steps"]["version"], steps=steps)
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
    lease = claim(node, "orders")
    steps = [
        {"name": "charge", "type": "run", "result": "x" * 300 + " end"},
        {"name": "card", "type": "run", "abandoned": True},
    ]
    call(node, lease, "record", steps=steps, running=[{"name": "ship"}])
    call(node, lease, "touch", progress={"text": "turn 3"})

    page.open(f"jobs/{job}")
    page.see(".step", "abandoned", "card")
    page.see(".step", "running", "ship")
    page.see(".panel", "Unread signals: paid (1)")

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

    lease = claim(node, "orders")
    steps = [{"name": "ship", "type": "run", "error": "too slow"}, {"name": "alert", "type": "run"}]
    call(node, lease, "record", steps=steps, running=[])
    call(node, lease, "finish", outcome="failure", fail_reason="step_failed", retryable=False)
    page.see(".panel .callout", "The job ended with unread signals: paid (1)")
    page.expect(lambda: page.browser.texts(".steps button"), ["Retry from here"] * 4)
    page.see_none(".panel .callout button")

    page.click(".panel .actions button", "Cancel")
    page.see("dialog", "They run their pending undos")
    page.click("dialog button", "Back")

    page.click(".steps > li:nth-child(3) button", "Retry from here")
    page.expect(lambda: page.browser.texts("dialog .affected .truncate"), ["ship", "alert"])
    page.click("dialog button", "Discard and retry")
    page.see(".step", "discarded", "alert")
    page.see(".step", "succeeded", "charge")
    page.see_none(".steps button")


def test_open_continued_workflow_leads_to_its_signals_and_backoff(page: Page, node: Node) -> None:
    job = node.submit(kind="cart", queue="carts")
    node.request("POST", f"jobs/{job}/signals", {"name": "add"})
    spec = {"kind": "cart", "queue": "carts", "retries": 1}
    call(node, claim(node, "carts"), "finish", outcome="success", continue_as=spec, receipt={})
    lease = claim(node, "carts")

    page.open(f"jobs/{job}")
    page.see(".panel .callout", f"Continued as job {lease['job']}")
    page.click(".panel .callout a", f"job {lease['job']}")
    page.see(".panel", f"Job {lease['job']}", "Unread signals: add (1)")

    call(node, lease, "record", steps=[{"name": "quote", "type": "run"}], receipt={})
    call(node, lease, "finish", outcome="failure", fail_reason="error", receipt={"retrying": ["pay"]})
    page.see(".step", "retrying", "pay", "runs again after its backoff")


def test_first_job_of_continued_workflow_shows_and_changes_the_latest_job(page: Page, node: Node) -> None:
    spec = {"kind": "cart", "queue": "carts"}
    first = node.submit(**spec)
    for _ in range(2):
        call(node, claim(node, "carts"), "finish", outcome="success", continue_as=spec, receipt={})
    lease = claim(node, "carts")

    page.open(f"jobs/{first}")
    page.see(".panel header .badge", "running")
    page.see_all("td.status", ["running", "continued", "continued"])

    call(node, lease, "finish", outcome="failure", fail_reason="error", retryable=False, receipt={})
    page.see(".panel .callout", f"latest job: job {lease['job']} failed")
    page.click(".panel button", "Retry")
    node.wait_for("queued", lease["job"])


def test_retry_failed_jobs_skips_child_whose_parent_received_the_failure(page: Page, node: Node) -> None:
    parent = node.submit(kind="order", queue="orders")
    steps = [{"name": "pack", "type": "children", "jobs": [{"kind": "pack", "queue": "parcels"}]}]
    call(node, claim(node, "orders"), "suspend", steps=steps)
    child = claim(node, "parcels")
    independent = node.submit(kind="pack", queue="parcels")
    for lease in (child, claim(node, "parcels")):
        call(node, lease, "finish", outcome="failure", fail_reason="error", retryable=False)

    page.open("queues/parcels")
    page.click("button", "Retry failed")
    page.see("dialog", f"Retry job {independent}?", "skips 1 job: failure received by the parent")
    page.click("dialog button", f"Retry job {independent}")
    page.see("#notice", f"Job {independent} queued for retry")

    page.open(f"jobs/{child['job']}")
    page.see(".panel .callout", f"received by the parent, job {parent}")
    page.click(".panel .actions button", "Retry")
    page.see("#notice", f"Job {child['job']} queued for retry")


def test_restart_mixed_failures_changes_only_the_workflows_that_need_it(page: Page, node: Node) -> None:
    def fail_workflow(kind: str, *names: str) -> int:
        job = node.submit(kind=kind, queue="shop", retries=0)
        lease = claim(node, "shop")
        steps = [{"name": name, "type": "run", **({"error": "offline"} if name == "ship" else {})} for name in names]
        call(node, lease, "record", steps=steps, running=[])
        call(node, lease, "finish", outcome="failure", fail_reason="step_failed", retryable=False)
        return job

    refunded = fail_workflow("order", "charge", "ship", "refund")
    free = fail_workflow("order", "ship", "apologize")
    still_paid = fail_workflow("order", "charge")
    other_kind = fail_workflow("rental", "charge", "ship", "alert")

    page.open("queues/shop")
    page.click("button", "Retry failed")
    page.see("dialog", "Retry 4 jobs?", "2 jobs (order)", f"job {other_kind} (rental)")
    page.click("dialog button", "Retry from a step…")
    page.choose("First step to run again", "charge")
    page.see("dialog", "skips 1 job without that step")
    page.confirm("Discard and retry")
    page.see("#notice", f"Job {refunded} queued for retry from step charge")
    assert node.field("state", refunded, free, still_paid, other_kind) == ["waiting", "failed", "failed", "failed"]


def test_cancel_workflow_shows_its_undos_until_they_are_discarded(page: Page, node: Node) -> None:
    job = node.submit(kind="order", queue="orders", retries=0)
    lease = claim(node, "orders")
    call(node, lease, "record", undos=["reserve", "charge"])
    page.open(f"jobs/{job}")
    page.see(".step", "started", "charge", "undo pending")

    recorded = call(node, lease, "record", steps=[{"name": name, "type": "run"} for name in ("reserve", "charge")])
    call(node, lease, "suspend", since=recorded["steps"]["version"], steps=[{"name": "approval", "type": "signal"}])
    page.see(".step", "waiting", "approval")
    page.see(".workflow", "2 pending undos")

    page.click(".panel .actions button", "Cancel")
    page.confirm(f"Cancel job {job}")
    page.see(".workflow", "is undoing its steps")
    lease = claim(node, "orders", wait_ms=30_000)
    call(node, lease, "record", steps=[{"name": "undo(charge)", "type": "run"}])
    page.see(".workflow", "is undoing its steps", "1 pending undo")
    page.see(".step", "charge", "undone")

    call(node, lease, "finish", outcome="failure", fail_reason="error", retryable=False)
    page.see(".workflow .callout", "An undo has failed")
    page.click(".callout button", "Discard the undos")
    page.confirm("Discard the undos")
    node.wait_for("canceled", job)


def test_open_diverged_workflow_names_the_steps_and_accepts_the_code(page: Page, node: Node) -> None:
    job = node.submit(kind="order", queue="orders")
    lease = claim(node, "orders")
    call(node, lease, "record", steps=[{"name": "charge", "type": "run"}])
    call(node, lease, "suspend", diverged={"steps": ["charge"], "message": "the code no longer calls a stored step"})

    page.open(f"jobs/{job}")
    page.see("[data-key=divergence]", "Steps: charge", "the code no longer calls a stored step")
    page.audit()

    page.click(".callout button", "Accept the new code")
    page.confirm("Accept the new code")
    page.see_none("[data-key=divergence]")

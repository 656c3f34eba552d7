"""Jobs that have arguments and a result instead of a command and its output."""

import json

from cluster import Node
from leases import call, claim
from page import Page, row

BIG = 2**53 + 1
RESPONSE_BYTES = """
const lists = performance.getEntriesByType("resource").filter(({ name }) => name.includes("/v1/"));
return Math.max(...lists.map(({ decodedBodySize }) => decodedBodySize));
"""


def submit_call(node: Node, *args: object, **spec: object) -> int:
    """Submits a function call as the Python client does."""
    payload = {"function": "tasks:send_mail", "args": args, "kwargs": {"cc": "bob"}}
    return node.submit(kind="python:tasks:send_mail", name="tasks:send_mail", queue="mail", args=payload, **spec)


def raise_error(node: Node) -> None:
    call(node, claim(node, "mail"), "finish", outcome="failure", fail_reason="ValueError", error="ValueError: no such mailbox")


def test_list_large_payload_shows_title_and_run_time_without_downloading_it(page: Page, node: Node) -> None:
    failed = submit_call(node, "ann", "x" * 300_000)
    raise_error(node)
    submit_call(node, "eve", "x" * 300_000)
    claim(node, "mail")

    page.open()
    page.see(".running-jobs", 'send_mail("eve"')
    page.see(".failure", "no such mailbox")

    page.open("jobs")
    assert page.see(row(failed), 'send_mail("ann"').count("send_mail") == 1
    page.see_all(f"{row(failed)} .details", ["ValueError: no such mailbox"])
    page.see(f"{row(failed)} .timing", "s")
    assert "memory" not in page.see(".job-table thead").lower()
    assert 0 < page.browser.run(RESPONSE_BYTES) < 200_000


def test_edit_and_retry_replaces_arguments_exactly_and_shows_result(page: Page, node: Node) -> None:
    job = submit_call(node, "<b>ann</b>", BIG, str(BIG), timeout_s=60, priority=-3)
    raise_error(node)
    page.open(f"jobs/{job}")
    arguments = page.see("[data-key=input] .json", '"<b>ann</b>"', f'{BIG}, "{BIG}"')
    assert json.loads(arguments) == node.field("ops", job)[0][0]["args"]["args"]
    assert "kwargs" not in page.see("[data-key=input]", "Function tasks:send_mail", "Keyword arguments", '"cc": "bob"')
    assert "no output" not in page.see(".panel", "Arguments")

    page.click(".panel button", "Edit and retry")
    page.fill_dialog("Arguments", '{"args": [007]}')
    page.confirm("Save and retry")
    page.see("dialog [role=alert]", "not valid JSON")

    edited = {"function": "tasks:send_mail", "args": [BIG + 2], "kwargs": {"bcc": None}}
    page.fill_dialog("Arguments", json.dumps(edited))
    page.confirm("Save and retry")
    page.see(".panel > header", "waiting")
    [[op]] = node.field("ops", job)
    assert op["args"] == edited
    assert op["timeout_s"] == 60
    assert op["priority"] == -3

    call(node, claim(node, "mail"), "finish", outcome="success", result={"message_id": BIG})
    page.see_all("[data-key=result] .json", [f'{{"message_id": {BIG}}}'])
    page.click(".attempts button", "Show error")
    page.see(".attempts li.failed", "no such mailbox")

    page.click(".panel button", "Edit and rerun")
    page.fill_dialog("Arguments", "[1]")
    page.confirm("Submit a copy")
    page.see("dialog [role=alert]", "a Python call has the form")

    copied = edited | {"args": [1]}
    page.fill_dialog("Arguments", json.dumps(copied))
    page.confirm("Submit a copy")
    page.see("#notice", f"resubmitted as job {job + 1}")
    assert [ops[0]["args"] for ops in node.field("ops", job, job + 1)] == [edited, copied]


def test_edit_of_expired_job_changes_deadline_and_time_limit(page: Page, node: Node) -> None:
    for job in (submit_call(node, "ann", expire_ms=0), node.submit(shell="true", queue="idle", timeout_s=1, expire_ms=0)):
        page.open(f"jobs/{job}")
        page.see(".panel", "did not start by its deadline")

        page.click(".panel button", "Edit and retry")
        page.fill_dialog("Time limit", "600")
        page.fill_dialog("Start within", "7200")
        page.confirm("Save and retry")

        page.see(".panel", "Time limit 10 min", "Start within 2 h", "Unless it starts, it expires")


def test_edit_row_of_sweep_must_keep_its_parameters(page: Page, node: Node) -> None:
    finished = submit_call(node, 0.1, params={"lr": "0.1"})
    call(node, claim(node, "mail"), "finish", outcome="success")
    page.open(f"jobs/{finished}")
    page.click(".panel button", "Edit and rerun")

    page.fill_dialog("Arguments", json.dumps({"function": "tasks:fit", "args": [0.5]}))
    page.confirm("Submit a copy")
    page.see("dialog [role=alert]", "shown under lr=0.1")

    page.fill_dialog("Arguments", json.dumps({"function": "tasks:fit", "args": [0.1]}))
    page.confirm("Submit a copy")
    page.see("#notice", f"resubmitted as job {finished + 1}")


def test_edit_after_concurrent_edit_keeps_other_change(page: Page, node: Node) -> None:
    job = submit_call(node, "ann")
    page.open(f"jobs/{job}")
    page.click(".panel button", "Edit")
    page.see("dialog")

    node.request("PATCH", f"jobs/{job}", {"args": {"args": ["eve"]}})
    page.confirm("Save")

    page.see("dialog [role=alert]", "was edited while this dialog was open")
    assert node.field("ops", job)[0][0]["args"]["args"] == ["eve"]


def test_declarations_appear_with_the_worker_the_queue_and_the_deployed_items(page: Page, node: Node) -> None:
    submit_call(node, "ann")
    summary = "OperationalError: no such table: users"
    call(node, claim(node, "mail"), "finish", outcome="failure", fail_reason="exception", error="See the manual", summary=summary)
    submit_call(node, "eve")
    node.request("PUT", "workers/mailer", {"queues": ["mail"], "kinds": ["python", "python:tasks:digest"], "ttl_ms": 3_600_000})
    node.request("PUT", "queues/mail", {"delete_after_ms": "never", "failed_jobs_max": 100})
    schedules = {"digest": {"every_ms": 3_600_000, "spec": {"kind": "python:tasks:digest", "queue": "mail"}}}
    node.request("PUT", "applications/shop", {"schedules": schedules, "limits": {"smtp": "5/s"}})

    page.open()
    page.see(".failure", summary)
    page.see(".queue-summary", "1 failed, 1 waiting")

    page.open("jobs")
    page.see(".job-table", "no worker accepts jobs of kind python:tasks:send_mail in queue mail")

    page.open("queues/mail")
    page.see(".page-header", "mailer", "never deletes jobs", "keeps at most 100 failed jobs for a retry")

    page.open("workers")
    page.click("[data-key=mailer] summary", "Runs 1 function")
    page.see("[data-key=mailer] .functions", "tasks:digest")
    page.see(".limits", "deployed by shop")

    page.open("schedules/digest")
    page.see(".schedule-facts", "Deployed by", "shop")

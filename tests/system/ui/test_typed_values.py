"""A value means the same in a form as in the CLI, and the form shows that meaning before it saves."""

from cluster import Node
from page import Page

DAY_MS = 86_400_000


def edit_policy(page: Page, setting: str) -> None:
    page.open("cluster")
    page.click(f".policy [data-key={setting}] button")


def test_edit_retention_rejects_what_the_cli_rejects(page: Page, node: Node) -> None:
    before = node.get("policy")
    edit_policy(page, "delete_after_ms")

    for text, cause in (("6 M", "invalid time unit 'M'"), ("30", "add a unit, as in 30d"), (" ", "invalid duration")):
        page.fill("dialog input", f"{text}\n")
        assert "_ms" not in page.see("dialog [role=alert]", cause)
    assert node.get("policy") == before

    page.fill("dialog input", "2 weeks")
    page.see("dialog .meaning", "Jobs are deleted 14 days after they finish.")
    page.confirm("Save")
    page.expect(lambda: node.get("policy"), before | {"delete_after_ms": 14 * DAY_MS})


def test_edit_retention_that_deletes_jobs_counts_them_and_asks(page: Page, node: Node) -> None:
    node.request("PUT", "queues/invoices", {"delete_after_ms": "never"})
    archived, *finished = node.submit_all([{"sleep": 0}] * 3)
    kept = [node.submit_delayed(), node.submit_delayed(queue="invoices")]
    node.wait_for("success", archived, *finished)
    node.act("archive", archived)
    node.act("cancel", kept[1])

    edit_policy(page, "delete_after_ms")
    page.fill("dialog input", "1ms")
    page.see("dialog .meaning", "also lowers the period for archiving", "This deletes 3 jobs now.")
    page.confirm("Save")
    page.click("dialog + dialog button", "Back")
    page.see("dialog [role=alert]", "Nothing was changed.")
    assert node.get("policy")["delete_after_ms"] is None

    page.confirm("Save")
    page.confirm("Delete 3 jobs")
    page.expect(lambda: [job["id"] for job in node.get("jobs?archived=true&fields=id")["jobs"]], kept)


def test_edit_archiving_says_what_happens_to_deletion(page: Page, node: Node) -> None:
    node.request("PUT", "policy", {"delete_after_ms": 2 * DAY_MS})
    edit_policy(page, "archive_after_ms")
    page.fill("dialog input", "1d")
    assert "delet" not in page.see("dialog .meaning", "archived 1 day after")
    page.fill("dialog input", "3d")
    page.see("dialog .meaning", "delays the deletion after 2 days until then")
    page.fill("dialog input", "never")
    page.see("dialog .meaning", "stops the deletion after 2 days")

    page.confirm("Save")
    page.see_all(".policy [data-key$=_after_ms] b", ["never", "2 d, if archived"])


def test_edit_policy_reads_grouped_digits_and_names_fields_by_label(page: Page, node: Node) -> None:
    edit_policy(page, "live_jobs_max")
    page.fill("dialog input", "2,5\n")
    page.see("dialog [role=alert]", "invalid number '2,5'")
    page.fill("dialog input", "2,000,000\n")
    page.expect(lambda: node.get("policy")["live_jobs_max"], 2_000_000)
    page.see_none("dialog")

    edit_policy(page, "pool_timeout_ms")
    page.fill("dialog input", "1 week\n")
    page.see("dialog [role=alert]", "Duration: must be from")


def test_paste_two_lines_as_command_keeps_them_apart(page: Page, node: Node) -> None:
    page.open("jobs")
    page.click("button", "New job")
    page.see("dialog :focus")
    page.browser.devtools("Input.insertText", text="echo one\necho two")
    page.confirm("Submit")

    node.wait_for("success", 1)
    assert node.get("jobs/1/output")["stdout"] == "one\ntwo\n"


def test_submit_to_drained_cluster_names_the_button_that_ends_the_drain(page: Page, node: Node) -> None:
    node.request("PUT", "drain", {"drained": True})
    page.open("jobs")
    page.click("button", "New job")
    page.fill_dialog("Command", "true\n")
    assert "drain off" not in page.see("dialog [role=alert]", '"Accept jobs"')

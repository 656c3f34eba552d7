"""The Schedules view."""

from cluster import Node
from page import Page


def test_create_schedule_keeps_dialog_on_error_and_runs(page: Page, node: Node) -> None:
    page.open("schedules")
    page.click("button", "New schedule")
    for label, text in (("Name", "often"), ("When", "every now and then"), ("Command", "echo often\n")):
        page.fill_dialog(label, text)
    page.see("dialog [role=alert]", "is not understood")
    page.fill_dialog("When", "every 900000 min")
    page.fill_dialog("Working directory", "/")
    page.confirm("Create schedule")
    page.expect(lambda: node.get("schedules/often")["every_ms"], 900_000 * 60_000)

    page.click("button", "Run now")
    job = int(page.see("#notice", "started").split()[1])
    assert node.field("ops", job)[0][0]["args"]["cwd"] == "/"
    page.see(f".dot.succeeded[aria-label='job {job}: succeeded']")


def test_edit_schedule_preserves_other_fields(page: Page, node: Node) -> None:
    op = {"shell": "echo one\necho two", "cwd": "/", "env": {"LANG": "C"}, "timeout_s": 2.5, "stdout_file": "/dev/null"}
    spec = {"ops": [op], "meta": {"big": 12345678901234567890123}, "environment": {"COLOR": "red"}, "reason": "ops"}
    node.request("PUT", "schedules/kept", {"every_ms": 930_000, "overlap": "skip", "paused": True, "spec": spec})

    def definition() -> dict[str, object]:
        return node.get("schedules/kept?whole=true") | {"version": None, "defined_at": None}

    expected = definition()
    page.open("schedules/kept")
    for label, target, field in (("Queue", expected["spec"], "queue"), ("Command", expected["spec"]["ops"][0], "shell")):
        target[field] = "changed"
        page.click("section button", "Change")
        page.see("dialog")
        assert page.browser.run("return document.querySelector('dialog input').value") == "every 930 s"
        page.fill_dialog(label, "changed")
        page.confirm("Save")
        page.see_none("dialog")
        assert definition() == expected


def test_show_schedule_removed_by_another_user_says_so(page: Page, node: Node) -> None:
    node.request("PUT", "schedules/brief", {"every_ms": 30_000, "spec": {"sleep": 0}})
    page.open("schedules/brief")
    assert ", then " not in page.see("section p", "every 30 s"), "the same minute would be listed several times"
    node.request("DELETE", "schedules/brief")
    page.see("main", "There is no schedule brief.", "No schedules yet")
    page.see_none(".stale")

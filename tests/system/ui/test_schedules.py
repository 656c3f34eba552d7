"""The Schedules view."""

from cluster import Cluster, Node
from page import Page


def test_create_schedule_keeps_dialog_on_error_and_runs(page: Page, node: Node) -> None:
    page.open("schedules")
    page.click("button", "New schedule")
    for label, text in (("Name", "often"), ("Cron expression", "every week at 9:00"), ("Command", "echo often\n")):
        page.fill_dialog(label, text)
    page.see("dialog [role=alert]", "Cron expression: ")

    page.fill_dialog("Cron expression", "@daily")
    page.fill_dialog("Time zone", "Mars/Base\n")
    page.see("dialog [role=alert]", "Time zone: invalid time zone 'Mars/Base'")

    page.choose_in_dialog("Repeat", "At an interval")
    page.fill_dialog("Interval", "900000 min")
    page.see("dialog .meaning", "625 days")
    assert "Time zone" not in page.browser.texts("dialog label")
    page.fill_dialog("Working directory", "/")
    page.confirm("Create schedule")
    page.expect(lambda: node.get("schedules/often")["every_ms"], 900_000 * 60_000)

    page.click("button", "Run now")
    job = int(page.see("#notice", "submitted").split()[1])
    assert node.field("ops", job)[0][0]["args"]["cwd"] == "/"
    page.see(f".run-bar.succeeded[aria-label='Job {job}: succeeded']")


def test_show_failing_schedule_names_error_and_pauses(page: Page, node: Node) -> None:
    node.request("PUT", "schedules/report", {"cron": "0 0 29 2 *", "spec": {"shell": "echo 'no such table' >&2; exit 3"}})
    node.wait_for("buried", node.request("POST", "schedules/report/run", {})["id"])

    page.open("schedules")
    page.see(".schedules li", "0 0 29 2 * UTC", "1 failed", "exit code 3 · no such table")

    page.click(".schedules button", "Pause")
    page.see(".schedules .badge", "paused")
    page.click(".schedules h2 a", "report")
    page.see(".run-list li", "failed", "no such table")

    page.click(".page-header button", "Edit")
    page.fill_dialog("Cron expression", "30 8 * * 2")
    page.see("dialog .meaning", "Every Tuesday at 08:30 UTC", "Next")
    page.audit()
    page.confirm("Save")
    page.see("[aria-label='Next runs']", "Every Tuesday at 08:30 UTC", "paused")
    assert node.get("schedules/report")["cron"] == "30 8 * * 2"

    page.click(".page-header button", "Delete")
    page.confirm("Delete")
    page.see(".empty", "No schedules yet")


def test_show_schedule_with_failed_batch_marks_the_run(page: Page, node: Node) -> None:
    script = """echo '[{"shell": "false", "groups": ["night"]}]' >"$RAFTQ_JOBS_FILE" """
    node.request("PUT", "schedules/night", {"cron": "0 0 29 2 *", "spec": {"shell": script}})
    node.wait_for("success", node.request("POST", "schedules/night/run", {})["id"])
    page.open("schedules/night")
    page.see(".run-list li", "failed", "1 of its jobs failed")


def test_edit_schedule_preserves_other_fields(page: Page, node: Node) -> None:
    op = {"shell": "echo one\necho two", "cwd": "/", "env": {"LANG": "C"}, "timeout_s": 2.5, "stdout_file": "/dev/null"}
    spec = {"ops": [op], "meta": {"big": 12345678901234567890123}, "environment": {"COLOR": "red"}, "reason": "ops"}
    spec |= {"unique": "kept", "on_conflict": "keep"}
    node.request(
        "PUT", "schedules/kept", {"every_ms": 930_000, "overlap": "skip", "whole_run": True, "paused": True, "spec": spec}
    )

    def definition() -> dict[str, object]:
        return node.get("schedules/kept?whole=true") | {"version": None, "defined_at": None}

    expected = definition()
    page.open("schedules/kept")
    for label, target, field in (("Queue", expected["spec"], "queue"), ("Command", expected["spec"]["ops"][0], "shell")):
        target[field] = "changed"
        page.click(".page-header button", "Edit")
        page.see("dialog .meaning", "15 minutes 30 seconds")

        page.fill_dialog(label, "changed")
        page.confirm("Save")
        page.see_none("dialog")
        assert definition() == expected


def test_show_schedule_removed_by_another_user_says_so(page: Page, node: Node) -> None:
    node.request("PUT", "schedules/brief", {"every_ms": 30_000, "spec": {"sleep": 0}})
    page.open("schedules/brief")

    page.see("[aria-label='Next runs']", "Every 30 s")
    times = page.browser.texts("[aria-label='Next runs'] .summary")
    assert len(set(times)) == len(times) > 1

    node.request("DELETE", "schedules/brief")
    page.see(".empty", "This schedule does not exist")
    page.see_none(".stale")


def test_edit_command_of_schedule_derives_a_new_key(page: Page, cluster: Cluster, node: Node) -> None:
    def create(name: str, command: str) -> str:
        cluster.administer("schedule", "create", name, "--every", "1h", "--unique-command", "--cwd", "/", "--shell", command)
        return node.get(f"schedules/{name}")["spec"]["unique"]

    create("edited", "echo old")
    page.open("schedules/edited")
    page.click(".page-header button", "Edit")
    page.fill_dialog("Command", "echo new\n")
    page.see("[aria-label=Job]", "echo new")

    assert node.get("schedules/edited")["spec"]["unique"].startswith(create("fresh", "echo new"))

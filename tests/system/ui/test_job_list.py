"""The job list: state tabs, search, paging, selection and live updates."""

import re

from browser import DOWN, ENTER, ESCAPE
from cluster import HOUR_MS, Node
from local_cluster import ClusterError
from page import Page, row
from polling import until


def test_tabs_mixed_jobs_show_server_counts_without_scanning(page: Page, node: Node) -> None:
    node.wait_for("success", *node.submit_all([{"sleep": 0, "name": "apple"}, {"sleep": 0}]))
    failed = [node.submit_failure("boom", name="apple"), node.submit_failure("boom", on_failure="error")]
    node.wait_for("running", node.submit(sleep=3600))
    held, canceled, scheduled = (node.submit_delayed(name="apple") for _ in range(3))
    node.act("hold", held)
    node.act("cancel", canceled)
    retrying = node.submit(shell="echo 503 >&2; exit 7", retries=1, backoff={"base_ms": HOUR_MS, "cap_ms": HOUR_MS})
    node.wait_for("delayed", retrying)
    waiting = node.submit(sleep=0, queue="idle")

    page.open("jobs")
    page.see_all(".tabs .count", ["10", "1", "1", "1", "1", "2", "2", "1", "1"])
    page.expect(lambda: len(set(page.browser.texts("td.status"))), 8)
    assert not [path for path in page.browser.run("return test.requests") if "similar" in path]

    tabs = {"waiting": [waiting], "scheduled": [scheduled], "retrying": [retrying], "on-hold": [held], "failed": failed[::-1]}
    for tab, jobs in tabs.items():
        page.click(f".tabs .{tab}")
        page.see_jobs(*jobs)

    page.search("apple")
    page.see_jobs(failed[0])
    page.see_none(".tabs .count")

    # Links from released versions name the state in `status`.
    page.open("jobs?state=on-hold&queue=idle")
    page.see(".tabs [aria-current]", "On hold")
    page.see_all(".tabs .count", ["1", "1", *"0000000"])


def test_search_words_filters_and_ids_find_jobs(page: Page, node: Node) -> None:
    needle = node.submit(shell="echo needle in a haystack", queue="barn")
    setting = node.submit(shell="DAY=2026-11-20 true", queue="barn")
    failed = node.submit_failure("Connection %s", 7)

    page.open("jobs")
    page.search("HAYSTACK needle")
    page.see_jobs(needle)
    page.reload()
    page.see_jobs(needle)

    for text, job in (("DAY=2026-11-20", setting), ("status = failed and exit_code = 7", failed), ("queue:barn day", setting)):
        page.search(text)
        page.see_jobs(job)

    pasted = node.submit(argv=["echo", "two words", *"abcdefghijk"], queue="barn")
    for text, job in (('"in a haystack"', needle), ("echo 'two words' a b c d e f g h i j k", pasted)):
        page.search(text)
        page.see_jobs(job)

    page.open("jobs")
    page.search("state:failed")
    page.see_jobs(failed)
    page.see(row(failed), "exit code 7 · Connection")

    page.search("status = soon")
    page.see(".empty", "Invalid search", "soon")

    for text, job in ((f"#{needle}", needle), (f"job {failed}", failed)):
        page.search(text)
        page.see(".panel h2", f"Job {job}")


def test_search_by_key_or_nested_field_finds_job(page: Page, node: Node) -> None:
    node.submit_delayed()
    order = node.submit(kind="order", queue="shop", unique="order-A7314", args={"note": "see queue:mail"})
    mail = node.submit(kind="mail", queue="shop", args={"kwargs": {"template": "receipt"}})
    page.open("jobs")

    for text, job in (
        ("order-A7314", order),
        ("args.kwargs.template = receipt", mail),
        ('queue:shop args.note = "see queue:mail"', order),
    ):
        page.search(text)
        page.see_jobs(job)


def is_filter_field(node: Node, name: str) -> bool:
    try:
        node.get(f"jobs?limit=1&filter={name}!=null")
    except ClusterError as error:
        # A field that is never null is rejected with another message.
        return "is no field of a job" not in str(error)
    return True


def test_search_filter_fields_match_server(page: Page, node: Node) -> None:
    job = node.submit_delayed()
    page.open("jobs")

    fields = page.browser.run("return import('/ui/shell/job-fields.js').then((module) => module.FILTER_FIELDS)")
    # A job omits the fields that are unset, so only the filter's parser can tell which fields exist.
    assert set(fields) >= set(node.get(f"jobs/{job}"))
    assert set(fields) == {
        name for name in node.get("openapi.json")["components"]["schemas"]["Job"]["properties"] if is_filter_field(node, name)
    }

    page.search(f"step_count = 0 and id = {job}")
    page.see_jobs(job)


def test_search_typing_suggests_known_values(page: Page, node: Node) -> None:
    mail = node.submit_delayed(queue="mail")
    grouped = node.submit_delayed(groups=["spring catalog"])

    page.open("queues")
    page.fill("#words", "queue:ma")
    page.see_all("[role=option]", ["queue:mail"])
    page.browser.press(DOWN + ENTER)
    page.see_jobs(mail)

    page.open("jobs")
    page.fill("#words", "spri")
    page.click("[role=option]", 'group:"spring catalog"')
    page.see_jobs(grouped)


def test_search_archived_jobs_offers_them_and_finds_them_by_time(page: Page, node: Node) -> None:
    jobs = node.submit_all([{"sleep": 0, "name": f"scene-{number}"} for number in range(3)])
    node.wait_for("success", *jobs)
    for job in jobs:
        node.act("archive", job)

    page.open("jobs")
    page.search("scene-")
    page.see(".empty", "3 archived jobs match")
    page.click("a", "Show archived jobs")
    page.see_jobs(*reversed(jobs))

    page.choose("Time range", "Yesterday")
    page.see(".empty", "No matching jobs")
    page.open("jobs?ended=today")
    page.see_jobs(*reversed(jobs))

    page.open("jobs?archived=true")
    page.search(f"status = success and ended_at > yesterday and id > {jobs[0]}")
    page.see_jobs(jobs[2], jobs[1])


def test_select_all_matching_cancels_jobs_of_all_pages(page: Page, node: Node) -> None:
    jobs = node.submit_all([{"sleep": 0, "delay_ms": HOUR_MS, "name": "film"}] * 60)
    page.open("jobs?state=scheduled&q=film")
    page.click("a", "Next")
    page.see_jobs(*reversed(jobs[:10]))
    page.click("button", "Previous")
    page.see_jobs(*reversed(jobs[10:]))

    page.click(f"{row(jobs[-1])} input")
    shift_click = "document.querySelector(arguments[0]).dispatchEvent(new MouseEvent('click', { shiftKey: true }))"
    page.browser.run(shift_click, f"{row(jobs[-5])} input")
    assert "Archive" not in page.see(".selection-bar", "5 selected")

    page.click("thead input")
    page.click("button", "Select all matching")
    page.see(".selection-bar", "All matching jobs selected")

    page.click(".selection-bar button", "Cancel")
    page.confirm("Cancel 60 jobs")
    page.see("#notice", "60 jobs canceled")
    page.see(".empty", "No matching jobs")
    assert node.field("status", *jobs) == ["canceled"] * 60


def test_retry_mixed_selection_leaves_delayed_and_held_jobs(page: Page, node: Node) -> None:
    failed = node.submit_failure("boom")
    delayed = node.submit_delayed()
    held = node.submit_delayed()
    node.act("hold", held)
    page.open("jobs")

    page.click("thead input")
    page.click(".selection-bar button", "Retry")
    page.see("dialog", f"Selected: job {failed}, in queue default", "skips 1 job: scheduled", "skips 1 job: on hold")
    page.confirm(f"Retry job {failed}")

    page.see("#notice", f"Job {failed} queued for retry")
    assert node.field("status", delayed, held) == ["delayed", "buried"]


def test_archive_selected_jobs_archives_them(page: Page, node: Node) -> None:
    jobs = node.submit_all([{"sleep": 0}] * 2)
    node.wait_for("success", *jobs)
    page.open("jobs")
    page.click("thead input")
    page.click(".selection-bar button", "Archive")
    page.confirm("Archive 2 jobs")
    page.expect(lambda: node.field("archived", *jobs), [True, True])


def test_list_delayed_job_shows_start_and_no_archive_hint(page: Page, node: Node) -> None:
    job = node.submit(sleep=0, delay_ms=60 * HOUR_MS)
    page.open("jobs?status=delayed")
    assert re.match(r"starts \d+ \w+ .*, in 2 d", page.see(f"{row(job)} .details", "starts"))
    assert "Archived jobs are hidden" not in page.see("main")
    page.open("jobs")
    page.see("main", "Archived jobs are hidden")


def test_list_waiting_jobs_shows_reason_or_position(page: Page, node: Node) -> None:
    resources = {"cores": 1, "ram_mb": 1000, "disk_mb": 1000, "time_s": None}
    other = {"kind": "runner", "slots": 1, "ttl_ms": HOUR_MS, "resources": resources, "metadata": {"queues": ["default"]}}
    node.request("PUT", "workers/other", other)
    missing_program = node.submit(argv=["no-such-program"])
    until(
        "the job is left to the other worker",
        lambda: node.field("wait_reasons", missing_program)[0][0]["code"] == "excluded_worker",
    )

    node.request("PUT", "limits/license", {"max": 0})
    running = node.submit_all([{"sleep": 3600}] * 2)
    node.wait_for("running", *running)
    second, third = node.submit_all([{"sleep": 0}] * 2)
    expected = {
        node.submit(sleep=0, priority=-5): "next in line",
        second: "2 jobs ahead",
        third: "3 jobs ahead",
        missing_program: "worker pool-1 failed to start the job",
        node.submit(sleep=0, queue="films"): "no worker serves queue films",
        node.submit(sleep=0, limits=["license"]): "limit group license is full (limit: 0)",
        running[0]: "on pool-1",
    }

    page.open(f"jobs/{third}")
    for job, text in expected.items():
        page.see(row(job), text)
    page.see(".panel .callout", "Why the job is waiting", "3 jobs")

    page.stub("state=succeeded&order=newest", {"jobs": [{"run_ms": 720_000}] * 5, "next": None})
    page.see(row(third), "3 jobs ahead, starts in about 24 min")


def test_full_limit_links_to_its_holder(page: Page, node: Node) -> None:
    holder, other = node.submit_all([{"sleep": 3600, "limits": ["db:1"]}, {"sleep": 3600}])
    node.wait_for("running", holder, other)
    waiting = node.submit(sleep=0, limits=["db"])

    page.open(f"jobs/{waiting}")
    page.click(".panel .callout a", "Show the jobs that hold it")
    page.see_jobs(holder)


def test_list_long_error_and_id_are_not_cut_off(page: Page, node: Node) -> None:
    job = node.submit_failure("smtp: connect to mail.example.org:587: connection refused after 3 attempts", 75)
    page.open("jobs?state=failed")

    page.see(row(job), "after 3 attempts")
    assert page.browser.run("const cell = document.querySelector('td .details'); return cell.scrollWidth <= cell.clientWidth")

    page.stub("ids=", {"jobs": [node.get(f"jobs/{job}") | {"id": 100_764}], "next": None})
    page.stub("order=newest", {"jobs": [{"id": 100_764}], "next": None})
    page.see_jobs(100_764)
    assert page.browser.run("const cell = document.querySelector('td.id'); return cell.scrollWidth <= cell.clientWidth")


def test_refresh_without_interaction_adds_older_job_that_enters_status(page: Page, node: Node) -> None:
    page.requests_refreshes = False
    older, newer = node.submit_delayed(), node.submit_delayed()
    node.act("hold", newer)
    page.open("jobs?state=on_hold")
    page.see_jobs(newer)
    node.act("hold", older)
    page.see_jobs(newer, older)


def test_refresh_job_submitted_during_load_appears(page: Page, node: Node) -> None:
    first = node.submit_delayed()
    page.open("cluster")
    page.block("ids=")
    page.open("jobs")
    page.wait_for_requests("ids=")

    second = node.submit_delayed()
    page.unblock("ids=")

    page.see_jobs(second, first)


def test_open_job_keeps_rows_in_place(page: Page, node: Node) -> None:
    first = node.submit_delayed()
    top = "return document.querySelector('td.id a').getBoundingClientRect().top"
    page.open("jobs")
    page.see_jobs(first)
    before = page.browser.run(top)

    page.click("td.id a")
    page.see(".panel h3", "Command")
    second = node.submit_delayed()
    page.see(".new-jobs", "Show 1 new job")
    page.see_jobs(first)
    assert page.browser.run(top) == before

    page.click(".new-jobs")
    page.see_jobs(second, first)


def test_press_shortcuts_move_select_open_and_close(page: Page, node: Node) -> None:
    older, newer = node.submit_delayed(), node.submit_delayed()
    page.open("jobs")
    page.see_jobs(newer, older)

    page.browser.press("jjx")
    page.see(f"{row(older)} input:checked")

    page.browser.press("k")
    page.browser.press(ENTER)
    page.see(".panel h2", f"Job {newer}")
    page.see(".panel:focus")

    page.browser.press(ESCAPE)
    page.see_none(".panel")
    page.see(f"{row(newer)} a:focus")

    page.browser.press("/")
    page.see("#words:focus")


def test_search_failed_jobs_by_end_time_finds_them(page: Page, node: Node) -> None:
    failed = node.submit_failure("boom")
    page.open("jobs")
    page.search("status = failed and ended_at < yesterday")
    page.see(".empty", "No matching jobs")
    page.search("status = failed and ended_at > 06:10")
    page.see_jobs(failed)


def test_search_tenant_and_typed_fields_finds_jobs(page: Page, node: Node) -> None:
    training = node.submit_delayed(tenant="acme", resources={"gpu": 0.5})
    unserved = node.submit(sleep=0, queue="films", tenant="globex", index=7, params={"lr": 0.1})
    searches = {"tenant:acme": training, "wait_reasons.code = no_worker": unserved, "resources.gpu > 0": training}

    for text, job in (searches | {"index:5-9": unserved, "params.lr = 0.1": unserved}).items():
        page.open("jobs")
        page.see_jobs(unserved, training)
        page.search(text)
        page.see_jobs(job)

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
    page.see(".banner", "Worker studio is unresponsive")
    assert "Healthy" not in page.see(".health-pill")

    page.click(".worker[aria-label=studio] button", "Evict worker")
    page.confirm("Evict worker")
    page.see("main", "0 external workers")


def test_show_queue_counts_only_workers_that_can_take_jobs(page: Page, node: Node) -> None:
    node.submit_delayed(queue="films")
    for name, heartbeat_ms in (("dead", 1), ("paused", HOUR_MS), ("ready", HOUR_MS)):
        node.request(
            "PUT", f"workers/{name}", {"queues": ["films"], "ttl_ms": HOUR_MS, "metadata": {"heartbeat_ms": heartbeat_ms}}
        )
    node.request("POST", "workers/paused/pause", {})
    page.open("queues")
    page.see_all("[data-key=films] .queue-name p", ["ready"])

    node.request("POST", "workers/ready/pause", {})
    page.see_all("[data-key=films] .queue-name p", ["All workers are paused or unresponsive"])


def test_create_limit_with_existing_name_keeps_that_limit(page: Page, node: Node) -> None:
    node.request("PUT", "limits/database", {"max": 4})
    page.open("workers")
    page.click("button", "New limit")
    page.fill_dialog("Name", "database")
    page.fill_dialog("Maximum", "400\n")

    page.see("dialog [role=alert]", "the limit database already exists")
    assert node.get("limits/database")["max"] == 4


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


def test_show_worker_with_named_resources_has_reservations(page: Page, cluster: Cluster, node: Node) -> None:
    cluster.start_worker("lab", "--queue", "train", "--slots", "4", "--gpus", "0,1", "--resource", "io=4,avx512")
    node.submit_all([{"sleep": 3600, "queue": "train", "resources": amounts} for amounts in ({"gpu": 1}, {"gpu": 0.5, "io": 3})])
    page.open("workers")
    page.see(".worker[aria-label=lab]", "avx512", "GPUs 1.5 of 2 reserved", "io 3 of 4 reserved", "0.5 GPU")


def test_pause_gpu_sends_job_to_other_device(page: Page, cluster: Cluster, node: Node) -> None:
    cluster.start_worker("lab", "--queue", "train", "--slots", "2", "--gpus", "0,1")
    page.open("workers")

    page.click("button[aria-label='Pause GPU 0']")
    page.see(".devices li", "GPU 0", "paused")

    first, second = node.submit_all([{"sleep": 3600, "queue": "train", "resources": {"gpu": 1}}] * 2)
    page.see(".devices li", "GPU 1", "busy", f"job {first}")
    assert node.field("state", second) == ["waiting"]

    page.click("button[aria-label='Resume GPU 0']")
    page.see(".devices li", "GPU 0", "busy", f"job {second}")


def test_show_gpu_whose_job_succeeds_elsewhere_is_suspected(page: Page, cluster: Cluster, node: Node) -> None:
    cluster.start_worker("lab", "--queue", "train", "--gpus", "0,1")
    retry = {"retries": 1, "backoff": {"base_ms": 1, "cap_ms": 1}}
    job = node.submit(shell='test "$CUDA_VISIBLE_DEVICES" = 1', queue="train", resources={"gpu": 1}, **retry)
    node.wait_for("success", job)
    page.open("workers")
    page.see(".devices li", "GPU 0", "suspected", "1 job failed here, then succeeded elsewhere")
    page.see(".devices li", "GPU 1", "idle")


def test_pause_worker_holds_back_jobs_until_resumed(page: Page, cluster: Cluster, node: Node) -> None:
    cluster.start_worker("studio", "--queue", "films")
    page.open("workers")

    page.click(".worker[aria-label=studio] button", "Pause")
    page.see(".worker[aria-label=studio] .badge", "paused")

    job = node.submit(sleep=0, queue="films")
    page.open("jobs")
    page.see(row(job), "the workers that can run the job are paused")

    page.open("workers")
    page.click(".worker[aria-label=studio] button", "Resume")
    node.wait_for("success", job)


def test_show_unhealthy_worker_names_job_and_error(page: Page, node: Node) -> None:
    node.request("PUT", "workers/studio", {"slots": 1, "ttl_ms": HOUR_MS})
    worker = next(worker for worker in node.get("workers")["workers"] if worker["id"] == "studio")
    unhealthy = {"jobs": 2, "job": 7, "reason": "not_found", "error": None, "since": worker["last_seen_at"]}
    page.open("cluster")
    page.stub("/v1/workers", {"workers": [worker | {"unhealthy": unhealthy}]})
    page.open("workers")
    page.see(".worker[aria-label=studio]", "unhealthy", "Failed to start 2 jobs", "Job 7: program not found")


def test_edit_limit_sets_rate_and_delay(page: Page, node: Node) -> None:
    node.request("PUT", "limits/smtp", {"max": 3})
    page.open("workers")

    page.click(".limits button", "Edit")
    page.fill_dialog("Rate", "often\n")
    page.see("dialog [role=alert]", "often")

    page.fill_dialog("Rate", "100/m")
    page.fill_dialog("Delay", "2 h\n")
    page.see(".limits", "0 of 3 running", "rate 100/m", "the next job can start")

    job = node.submit(sleep=0, limits=["smtp"])
    page.open("jobs")
    page.see(row(job), "limit group smtp", "the next job can start")

    page.open("workers")
    page.click(".limits button", "Edit")
    page.fill_dialog("Delay", "0\n")
    node.wait_for("success", job)
    assert node.get("limits/smtp")["rate"] == "100/m"


def test_clear_maximum_of_zero_with_unfinished_job_is_rejected(page: Page, node: Node) -> None:
    node.request("PUT", "limits/database", {"max": 0})
    node.submit_delayed(limits=["database"])
    page.open("workers")

    page.click(".limits button", "Edit")
    page.fill_dialog("Maximum", "\n")
    page.see("dialog [role=alert]", "would keep blocking its unfinished jobs")
    assert "removed" not in node.get("limits/database")

    page.fill_dialog("Maximum", "2\n")
    page.see(".limits", "0 of 2 running")
    page.click(".limits button", "Edit")
    page.fill_dialog("Maximum", "\n")
    page.see(".limits", "0 of 2 running", "removed once its jobs have finished")


def test_list_100000_limits_shows_busiest_and_finds_any(page: Page) -> None:
    script = """
      const limit = (_, index) => ({ name: `customer-${index}`, max: 2, running: Number(index === 99_999) });
      test.stubs["/v1/limits"] = { limits: Array.from({ length: 100_000 }, limit) };
    """
    page.requests_refreshes = False
    page.open("cluster")
    page.browser.run(script)

    page.open("workers")
    page.see("footer", "Showing the busiest 100 of 100,000 limits.")
    page.see(".limits li:first-child", "customer-99999", "1 of 2 running")

    page.fill("input[aria-label='Find a limit']", "54321")
    page.see_all(".limits b", ["customer-54321"])


def test_show_replaced_worker_offers_to_evict_earlier_process(page: Page, cluster: Cluster, node: Node) -> None:
    cluster.start_worker("studio", "--queue", "films")
    job = node.submit(sleep=3600, queue="films")
    node.wait_for("running", job)
    listing = node.get("workers")
    next(worker for worker in listing["workers"] if worker["id"] == "studio")["abandoned_jobs"] = [job]

    page.open("cluster")
    page.stub("/v1/workers", listing)
    page.open("workers")
    page.see(".worker[aria-label=studio]", "Pause", "Evict earlier process")
    page.open(f"jobs/{job}")
    page.click(".panel button", "Evict earlier process")
    page.see("dialog", "The earlier process loses 1 job")

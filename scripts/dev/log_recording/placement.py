"""The scenarios for which worker gets which job at level 12."""

from __future__ import annotations

from .node import DAY_MS, SHORT_BACKOFF, WORKERS, Json, Node, task

GPU_IDS = ["GPU-a", "GPU-b", "GPU-c"]


def register(node: Node, worker: str, queue: str, **fields: object) -> None:
    """Registers a worker with the size of `medium`."""
    metadata = {"queues": [queue], "kinds": ["task", "exec"]}
    entry = {"kind": "runner", "host": worker, "slots": 8, "resources": WORKERS["medium"], "metadata": metadata}
    node.put(f"/v1/workers/{worker}", **entry, ttl_ms=DAY_MS, **fields)


def devices(node: Node) -> None:
    def claim(shares: list[float], **options: object) -> list[Json]:
        return node.claim("gpus", None, queues=["gpu"], named_resources={"gpu": shares}, gpu_ids=GPU_IDS, **options)

    def gpu_job(share: float, **fields: object) -> Json:
        return task("gpu", resources={"gpu": share}, **fields)

    register(node, "gpus", "gpu", named_resources={"gpu": [1, 1, 1]}, gpu_ids=GPU_IDS)
    node.submit(task("gpu"), gpu_job(1, retries=3, backoff=SHORT_BACKOFF))
    for _ in range(2):
        node.fail(claim([1, 1, 1], gpu_jobs_only=True))
        node.wait_for_tick()
    node.succeed(claim([1, 1, 1]))

    node.call("POST", "/v1/workers/gpus/pause", {"gpus": ["GPU-a"]})
    node.call("POST", "/v1/workers/gpus/pause", {"gpus": ["GPU-unknown"]})
    node.submit(gpu_job(0.5), gpu_job(0.25), gpu_job(1), gpu_job(2), gpu_job(3))
    for _ in range(2):
        node.succeed(claim([1, 1, 1]))
    node.call("POST", "/v1/workers/gpus/resume", {"gpus": ["GPU-a"]})
    node.succeed(claim([1, 1, 1]))

    node.submit(gpu_job(1, needs={"cores": 3}), gpu_job(3, needs={"cores": 1}), task("gpu", needs={"cores": 4}))
    for _ in range(3):
        node.succeed(claim([1, 1, 1], free=WORKERS["medium"], largest_first=True, max=1))

    node.call("DELETE", "/v1/workers/gpus")


def backfilling(node: Node) -> None:
    """A wide job waits for a worker, and a high-priority job for a limit group, while jobs of different lengths arrive."""

    def narrow(time_s: int, **fields: object) -> Json:
        return task("backfill", needs={"cores": 1, **({"time_s": time_s} if time_s else {})}, **fields)

    def claim(cores: int) -> list[Json]:
        return node.claim("backfill", queues=["backfill"], free={"cores": cores, "ram_mb": 3000})

    register(node, "backfill", "backfill")
    for blocker_time_s in (600, 0):
        for cores in (4, 3):
            node.submit(narrow(blocker_time_s), narrow(blocker_time_s))
            running = claim(4)
            node.submit(task("backfill", needs={"cores": cores}, priority="high"), narrow(7200), narrow(0), narrow(60))
            backfilled = claim(2)
            node.submit(narrow(7200, priority="very-high"))
            node.succeed(backfilled)
            node.succeed(claim(2))
            node.succeed(running)
            for _ in range(3):
                node.succeed(claim(4))

    node.put("/v1/limits/left", max=1)
    node.put("/v1/limits/right", max=1)
    node.submit(narrow(600, limits=["left"]))
    running = claim(4)
    node.submit(narrow(60, limits=["left", "right"], priority="high"), narrow(7200, limits=["right"]))
    node.submit(narrow(60, limits=["right"]))
    node.succeed(claim(3))
    node.succeed(running)
    node.finish_all("backfill")

    # A job is protected from later jobs of its own priority only after it has waited for a minute.
    node.submit(narrow(600), task("backfill", needs={"cores": 4}))
    running = claim(4)
    for clock_change_ms in (0, 90_000):
        node.restart(node.level, clock_change_ms)
        node.submit(narrow(7200), narrow(60))
        node.succeed(claim(3))
    node.succeed(running)
    node.finish_all("backfill")

    node.call("DELETE", "/v1/workers/backfill")


def start_turns_before_upgrade(node: Node) -> None:
    """Leaves the turns of level 11 in a fair queue."""
    node.put("/v1/queues/fair", fair=True)
    node.submit(*(task("fair", tenant=tenant) for tenant in ["north"] * 4 + ["south"] * 2))
    node.succeed(node.claim(queues=["fair"], max=3))


def turns(node: Node) -> None:
    node.put("/v1/queues/also-fair", fair=True)
    node.put("/v1/limits/contended", max=1)
    variants: list[Json] = [{}, {"limits": ["contended"]}, {"resources": {"license": 1}}, {"priority": 2}]
    for tenant, count in [("north", 3), ("south", 2), ("west", 1)]:
        node.submit(*(task("fair", tenant=tenant, **variant) for variant in variants * count))
        node.submit(*[task("also-fair", tenant=tenant)] * count)
    while leases := node.claim(queues=["fair", "also-fair"], named_resources={"license": 1}, max=3):
        node.succeed(leases)


def departed_workers(node: Node) -> None:
    """A job excludes one of two identical workers, and the other one departs."""
    for worker in ("twin-1", "twin-2"):
        register(node, worker, "twins")
    (job,) = node.submit(task("twins", shell="work", needs={"cores": 1}, backoff=SHORT_BACKOFF))
    node.fail(node.claim("twin-1", queues=["twins"], free=WORKERS["medium"]), "cwd_missing", process_started=False)
    node.call("DELETE", "/v1/workers/twin-2")

    for _ in range(2):
        node.wait_for_tick()
        node.succeed(node.claim("twin-1", queues=["twins"], free=WORKERS["medium"]))
        node.bulk("kick", {"ids": [job]})
        node.restart(node.level, 0)

    node.call("DELETE", "/v1/workers/twin-1")
    node.finish_all("twins")


SCENARIOS = [devices, backfilling, turns, departed_workers]

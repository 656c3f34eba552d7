"""The scenarios for keys, files, batches, limits, schedules, drains and submitting tokens (level 16)."""

from __future__ import annotations

from .batches import expose_outcome, member
from .node import DAY_MS, Json, Node, after, task
from .undos import resume
from .workflows import children

#: The first test vector of RFC 8032.
PUBLIC_KEY = "11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo"


def keys_of_other_work(node: Node) -> None:
    """Submits a written key and a derived one for other tenants, kinds and users, and with changed work."""
    for key in ("written", "0" * 64):
        spec = task("keys", unique=key, tenant="north", body="old", retries=0)
        node.submit(spec, {**spec, "tenant": "south"})
        for change in ({"tenant": "south"}, {"kind": "other"}):
            node.submit({**spec, **change})
        node.user = "colleague"
        node.submit({**spec, "body": "new"})
        node.user = None

        leases = node.claim(queues=["keys"])
        node.report(leases, "touch", checkpoint={"row": 1})
        node.fail(leases)
        node.submit({**spec, "body": "new", "on_conflict": "retry_failed"})
        node.finish_all("keys")

    unrepeatable = task("keys", unique="unrepeatable", rerun_on_loss=False, retries=0, on_conflict="retry_failed")
    node.submit(unrepeatable)
    node.fail(node.claim(queues=["keys"]), "time")
    node.submit(unrepeatable)
    node.finish_all("keys")


def submit_row(node: Node, key: str, digest: str, directory: str = "/srv/study", **files: object) -> int:
    (plan,) = node.call("POST", "/v1/groups/files/plan", {"rows": [{"key": key, "revision": "1"}]})["rows"]
    spec = task("files", groups=["files"], shell="./align", unique=plan["unique"], stdout_file=f"/srv/{key}.log", index=len(key))
    record = {"inputs": [{"path": f"/srv/{key}.csv", "digest": digest}], "outputs": [f"/srv/{key}.bam"], **files}
    return node.submit(
        spec, once=True, revisions=["1"], keys=[{"name": key, "group": "files"}], directory=directory, files=[record]
    )[0]


def keyed_files(node: Node) -> None:
    """Submits a row again: unchanged, with another input, with a missing output, and from another directory."""
    for digest in ("a", "a", "b"):
        job = submit_row(node, "liver", digest)
        node.finish_all("files")
    submit_row(node, "liver", "b", incomplete_job=job)
    submit_row(node, "liver", "c", "/srv/other")

    for lease in node.claim(queues=["files"]):
        node.parent_job = lease["job"]
        submit_row(node, "genome", "a")
        node.parent_job = None
        node.succeed([lease])
    node.finish_all("files")
    node.call("DELETE", f"/v1/jobs/{job}")


def explicit_batches(node: Node) -> None:
    """Adds callbacks to an unknown group, an empty batch, and a batch that has gained a job after its callback."""
    callback = task("callback", depends=after("group:explicit", "success"))
    node.submit(callback)
    node.call("POST", "/v1/groups/explicit/batches", {})
    for _ in range(3):
        node.submit(callback)
        node.finish_all("member", "callback")
        node.submit(member("explicit"))

    node.call("POST", "/v1/groups/explicit/batches", {})
    failed, _ = node.submit(member("explicit"), task("callback", depends=after(-1, "success")))
    node.fail(node.claim(ids=[failed]))
    expose_outcome(node, "explicit")


def kept_limits(node: Node) -> None:
    for limit in ("kept", "kept:3", "kept:2", "kept:4", "kept:100/m"):
        node.submit(task("kept", limits=[limit]))
    leases = node.claim(queues=["kept"])
    for maximum in (0, 1):
        node.put("/v1/limits/kept", max=maximum, if_absent=True)
        node.put("/v1/limits/kept", max=maximum)
        node.put("/v1/limits/kept", max=None, rate=None)
    node.succeed(leases)
    node.finish_all("kept")

    node.submit(task("kept", limits=["kept"]))
    for maximum in (1, 3):
        node.submit(*[task("kept", limits=[f"kept:{maximum}"])] * 3)
        node.finish_all("kept")


def drains_and_pauses(node: Node) -> None:
    """Misses the runs of a schedule during a drain, while a pause of all queues keeps a job from its deletion."""
    node.put("/v1/queues/held", delete_after_ms=60_000)
    node.put("/v1/schedules/hourly", every_ms=DAY_MS // 24, overlap="skip", spec=task("hours"))
    node.call("PATCH", "/v1/schedules/hourly", {"spec": {"body": "edited"}})
    finished, running = node.submit(task("held"), task("held"))
    node.succeed(node.claim(ids=[finished]))
    lease = node.claim(ids=[running])

    node.administer("pause", "--all")
    node.put("/v1/drain", drained=True)
    node.restart(node.level, DAY_MS // 6)
    # Only the running job can submit, which includes the jobs that show the ticks.
    node.submit(task("held"))
    node.parent_job = running
    node.pass_time(1500)
    node.parent_job = None
    node.put("/v1/drain", drained=False)
    node.pass_time(1500)
    node.submit(task("held", depends=after(finished, "success")))

    node.administer("resume", "--all")
    node.succeed(lease)
    node.call("POST", "/v1/schedules/hourly/backfill", {"from": node.now_ms() - DAY_MS // 8, "to": node.now_ms()})
    node.finish_all("held", "hours")
    node.call("DELETE", "/v1/schedules/hourly")


def submitting_tokens(node: Node) -> None:
    """Lets commands and workflows submit jobs after their tokens were renewed, narrowed, revoked or deleted."""
    admin = node.token = node.create_token("owner", "--role", "admin")
    node.put("/v1/auth", mode="require", same_user=True)

    for change in ("renew", "set", "revoke", "delete"):
        node.token = node.create_token(change, "--role", "operate", "--queue", "own", "--queue", "second")
        token_id = node.token.split("_")[1]
        command, workflow = node.submit(task("own", shell="true"), task("own"))
        node.put(f"/v1/schedules/{change}", cron="0 0 1 6 *", spec=task("own"))

        node.token = admin
        if change == "delete":
            node.administer("token", "revoke", token_id)
        node.administer("token", change, token_id, *(["--queue", "own"] if change == "set" else []))
        node.call("POST", f"/v1/schedules/{change}/run", {})

        claim = {"worker": {"id": "signer"}, "ids": [command], "start": True, "lease_ms": DAY_MS}
        (grant,) = node.call("POST", "/v1/claim", claim, raftq_credential_key=PUBLIC_KEY)["jobs"]
        lease = resume(node, workflow)
        for queue in ("other", "second", "own"):
            finish: list[Json] = [{"job": command, "lease": grant["lease"]}]
            node.succeed(finish, jobs=[task(queue)])
            node.report(lease, "record", steps=[children(queue, task(queue))], receipt={})
        node.succeed(lease, continue_as=task("own"), receipt={})
        node.finish_all("own", "second", "other")
        node.call("DELETE", f"/v1/schedules/{change}")

    node.put("/v1/auth", mode="off")
    node.token = None


SCENARIOS = [drains_and_pauses, keys_of_other_work, keyed_files, explicit_batches, kept_limits, submitting_tokens]

"""Jobs and schedules whose tokens have changed since their submission.

Each case has a user, and a queue `rights-CASE`. Its command, its suspended workflow and its schedule are named after that
queue. tests/cluster/upgrade/rights.rs continues this work, and depends on these names.
"""

from __future__ import annotations

import base64
import subprocess
from typing import Any

from .cluster import DAY_MS, WORKER, Cluster, task

#: Every case's first token can access this queue and the case's own.
SECOND_QUEUE = "rights-second"
#: The options of each case's first token.
CASES = {
    "unchanged": [],
    "renewed": [],
    "lapsed": [],
    "superseded": [],
    "expired": [],
    "revoked": [],
    "deleted": [],
    "narrowed": [],
    "outlived": [],
    "redefined": [],
    "confined": ["--tenant", "north", "--run-as", "nobody"],
    "gateway": ["--speaks-for-others"],
    "tokenless": [],
}
PUBLIC_KEY_BYTES = 32


def record(cluster: Cluster) -> dict[str, str]:
    """Returns the secrets of the tokens, and the credential of a running command. Tokens are optional again afterward."""
    secrets = {
        case: cluster.create_token(case, "operate", "--queue", f"rights-{case}", "--queue", SECOND_QUEUE, *options)
        for case, options in CASES.items()
    }
    secrets["admin"] = cluster.create_token("rights-admin", "admin")
    secrets["worker"] = cluster.create_token("rights-worker", "work", "--queue", "rights-*")
    submit_work(cluster, "tokenless", raftq_user="tokenless")

    cluster.administer("auth", "require", "--same-user")
    for case in CASES:
        if case != "tokenless":
            submit_work(cluster, case, **sender(secrets[case], "guest" if case == "gateway" else case))
    for case in CASES:
        suspend_workflow(cluster, case, secrets["worker"])
    cluster.call("PUT", "/v1/schedules/rights-redefined", schedule("redefined"), 1, **sender(secrets["admin"], "rights-admin"))
    secrets["credential"] = start_command(cluster, secrets)
    cluster.call("PUT", "/v1/auth", {"mode": "off"}, 1, **sender(secrets["admin"], "rights-admin"))

    return secrets | change_tokens(cluster, {case: secrets[case].split("_")[1] for case in CASES}, secrets["admin"])


def change_tokens(cluster: Cluster, ids: dict[str, str], admin: str) -> dict[str, str]:
    """Returns the secrets of the new tokens."""
    renewed = ("renewed", "lapsed", "superseded")
    new = {f"new {case}": cluster.administer("token", "renew", ids[case], "--overlap", "100d") for case in renewed}
    new["new outlived"] = cluster.create_token("outlived", "submit", "--queue", "rights-outlived")

    for case in ("superseded", "revoked", "deleted", "outlived"):
        cluster.administer("token", "revoke", ids[case])
    cluster.administer("token", "delete", ids["deleted"])
    cluster.administer("token", "set", ids["narrowed"], "--queue", "rights-narrowed")

    # A revocation at a later time is an expiry.
    for case in ("lapsed", "expired"):
        cluster.call(
            "POST", f"/v1/tokens/{ids[case]}/revoke", {"at": cluster.now_ms() + 1000}, 1, **sender(admin, "rights-admin")
        )
    (clock,) = cluster.submit(task(queue="clock", delay_ms=1500))
    cluster.wait(clock, "queued")
    return new


def sender(secret: str, user: str) -> dict[str, str]:
    return {"authorization": f"Bearer {secret}", "raftq_user": user}


def schedule(case: str) -> dict[str, Any]:
    return {"cron": "0 0 1 6 *", "spec": {"queue": f"rights-{case}", "shell": "true"}}


def submit_work(cluster: Cluster, case: str, **headers: str) -> None:
    queue = f"rights-{case}"
    command = {"queue": queue, "name": f"{queue}-command", "shell": "true", "env": {"OWNER": case}, "on_failure_run": "true"}
    jobs = [command, task(queue=queue, name=f"{queue}-workflow")]
    cluster.accepted(cluster.call("POST", "/v1/jobs", {"jobs": jobs}, 1, **headers))
    cluster.call("PUT", f"/v1/schedules/{queue}", schedule(case), 1, **headers)


def claim(cluster: Cluster, secret: str, options: dict[str, Any], **headers: str) -> dict[str, int]:
    body = {"worker": {**WORKER, "id": "rights"}, "max": 1, "start": True, "lease_ms": DAY_MS, **options}
    (grant,) = cluster.call("POST", "/v1/claim", body, 1, **sender(secret, "rights-worker"), **headers)["jobs"]
    return {"job": grant["job"]["id"], "lease": grant["lease"]}


def suspend_workflow(cluster: Cluster, case: str, secret: str) -> None:
    lease = claim(cluster, secret, {"queues": [f"rights-{case}"], "kinds": ["task"], "step_outcomes": True, "undo": True})
    item = {**lease, "do": "suspend", "steps": [{"name": "approval", "type": "signal"}]}
    cluster.accepted(cluster.call("POST", "/v1/leases", {"items": [item]}, 1, **sender(secret, "rights-worker")))


def start_command(cluster: Cluster, secrets: dict[str, str]) -> str:
    """Starts a command as a worker that signs credentials. The command submits a job. Returns its credential."""
    spec = {"queue": "rights-unchanged", "name": "rights-running", "shell": "true"}
    (job,) = cluster.accepted(cluster.call("POST", "/v1/jobs", {"jobs": [spec]}, 1, **sender(secrets["unchanged"], "unchanged")))

    def openssl(*arguments: str) -> bytes:
        return subprocess.run(["openssl", *arguments], cwd=cluster.directory, check=True, stdout=subprocess.PIPE).stdout

    openssl("genpkey", "-algorithm", "ed25519", "-out", "key.pem")
    public_key = openssl("pkey", "-in", "key.pem", "-pubout", "-outform", "DER")[-PUBLIC_KEY_BYTES:]
    lease = claim(cluster, secrets["worker"], {"ids": [job["id"]]}, raftq_credential_key=encode(public_key))

    name = f"job-{lease['job']}-{lease['lease']}"
    (cluster.directory / "lease.txt").write_text(name)
    credential = f"raftq_{name}_{encode(openssl('pkeyutl', '-sign', '-rawin', '-inkey', 'key.pem', '-in', 'lease.txt'))}"
    child = {"jobs": [{**spec, "name": "rights-child"}]}
    cluster.accepted(
        cluster.call("POST", "/v1/jobs", child, 1, **sender(credential, "unchanged"), raftq_parent_job=str(job["id"]))
    )
    return credential


def encode(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode().rstrip("=")

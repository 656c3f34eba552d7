"""Calls the operations that administer a cluster, for test_contract.py."""

from __future__ import annotations

import time
from contextlib import closing

from contract import QUEUE, Contract
from local_cluster import Cluster, binary

from raftq.testing import Node


def check_initialization(contract: Contract) -> None:
    invoke = contract.invoke
    invoke("isAlive")
    invoke("isReady", expect=503)
    invoke("showCluster")
    invoke("showHealth")
    invoke("listJobs", expect=503)

    invoke("initCluster", body={"colour": 1}, expect=400)
    invoke("initCluster", body={"insecure": False})
    invoke("initCluster", expect=409)

    while (cluster := invoke("showCluster"))["feature_level"] < cluster["feature_level_known"]:
        time.sleep(0.05)
    invoke("isReady")


def check_administration(contract: Contract) -> None:
    invoke = contract.invoke
    entry = {"kind": "k", "host": "h", "pid": 1, "version": "1", "slots": 2, "metadata": {"a": 1}, "ttl_ms": 60_000}
    invoke("enterWorker", "a worker", body={**entry, "resources": {"cores": 2, "ram_mb": 5}})
    invoke("enterWorker", "another", body={})
    invoke("enterWorker", "pool-1", body={}, expect=400)
    invoke("enterWorker", "gpu", body={"instance": "a1", "named_resources": {"gpu": [1, 0.5], "io": 4, "avx512": True}})
    invoke("pauseWorker", "gpu")
    invoke("listWorkers")
    invoke("resumeWorker", "gpu")
    invoke("evictWorker", "gpu", body={"force": True})
    for name in ("pauseWorker", "resumeWorker", "evictWorker"):
        invoke(name, "gpu", body={"colour": 1}, expect=400)

    member = {"queue": "sweep", "body": "", "groups": ["sweep"], "tenant": "acme", "resources": {"gpu": 0.5}, "max_fails": 2}
    invoke("submitJobs", body={"jobs": [{**member, "limits": ["smtp:5/s"]}, {**member, "limits": ["smtp:3"]}]})
    invoke("listGroups", prefix="sw", active="true")
    invoke("listGroups", limit=0, expect=400)
    invoke("showGroup", "sweep")
    invoke("showGroup", "unknown", expect=404)
    invoke("resetGroup", "sweep")
    invoke("resetGroup", "unknown", expect=404)

    invoke("setQueue", "sweep", body={"fair": True})
    invoke("setLimit", "smtp", body={"rate": "100/m", "delay_ms": 1000})
    invoke("removeWorker", "another")
    invoke("removeWorker", "another", expect=404)

    invoke("setQueue", QUEUE, body={"paused": True})
    invoke("setQueue", "-", body={"paused": True}, expect=400)
    invoke("showHealth")
    invoke("setQueue", QUEUE, body={"paused": False})
    invoke("listQueues")
    invoke("forgetQueue", "default")
    invoke("forgetQueue", "nobody's", expect=404)
    invoke("listQueues")


def check_cluster_settings(contract: Contract) -> None:
    invoke = contract.invoke
    invoke("showDrain")
    invoke("setDrain", body={"drained": True, "reason": "r"}, headers={"raftq-user": "ann"})
    invoke("submitJobs", body={"sleep": 1}, expect=503)
    invoke("setDrain", body={"drained": False})
    invoke("setDrain", body={}, expect=400)

    invoke("showPool")
    invoke("setPool", body={"active": True, "size": 2, "queues": ["default"]})
    invoke("setPool", body={"size": 10**6}, expect=400)

    invoke("listLimits")
    invoke("listLimits", limit=1)
    invoke("showLimit", "l")
    invoke("setLimit", "l", body={"max": None})
    invoke("setLimit", "l", body={}, expect=400)

    invoke("showPolicy")
    policy = {"live_jobs_max": 10**6, "archive_after_ms": 10**9, "delete_after_ms": None, "on_failure_run": None}
    invoke("setPolicy", body={**policy, "bury_impossible": False, "pool_timeout_ms": 10_000})
    invoke("setPolicy", body={"live_jobs_max": -1}, expect=400)
    invoke("previewPolicy", body={"delete_after_ms": 10**9})
    invoke("previewPolicy", body={"live_jobs_max": -1}, expect=400)
    invoke("parseValues", duration="90", period="2 weeks", count="2,000", cron="@daily", time_zone="Europe/Berlin")
    invoke("parseValues", period="6M", expect=400)
    invoke("forgetResourceGroup", "r")
    invoke("forgetResourceGroup", "r", expect=404)


def check_authentication(contract: Contract, cluster: Cluster) -> None:
    invoke = contract.invoke
    token = cluster.create_token("ops", "admin")
    invoke("logIn", body={"token": token})
    invoke("logIn", body={"token": "x"}, expect=401)
    invoke("logOut")
    invoke("logOut", body={"colour": 1}, expect=400)

    contract.token = token
    new = {"id": "abcdefgh", "name": "n", "roles": ["submit"], "queues": ["build-*"], "sha256": "0" * 64}
    invoke("createToken", body=new)
    invoke("createToken", body={**new, "name": "other"}, expect=409)
    invoke("editToken", "abcdefgh", body={"name": "m", "roles": ["submit", "read"], "queues": [], "run_as": None})
    invoke("editToken", "abcdefgh", body={"colour": 1}, expect=400)

    secret = {"id": "bcdefghi", "sha256": "1" * 64, "overlap_ms": 60_000, "expires_at": 10**13}
    invoke("renewToken", "abcdefgh", body=secret)
    invoke("renewToken", "abcdefgh", body={"colour": 1}, expect=400)

    invoke("revokeToken", "abcdefgh", body={"at": 10**13})
    invoke("revokeToken", "abcdefgh")
    invoke("revokeToken", "bcdefghi")
    invoke("listTokens")
    invoke("deleteToken", "abcdefgh")
    for name in ("revokeToken", "deleteToken"):
        invoke(name, "abcdefgh", expect=404)

    contract.token = None
    invoke("createToken", body=new, expect=403)
    invoke("setAuth", body={"mode": "observe"})
    invoke("setAuth", body={"mode": "require"}, expect=403)
    invoke("showAuth")
    invoke("setAuth", body={"mode": "off"})
    for name in ("showAuth", "listTokens"):
        invoke(name, colour=1, expect=400)


def check_restore(contract: Contract, cluster: Cluster) -> None:
    backup = contract.invoke("backup")
    contract.invoke("confirmBackup")
    with closing(Cluster(cluster.directory / "other", 1)) as other:
        other.start_uninitialized(1)
        contract.invoke("restore", body=b"nothing", node=other.addresses[1], expect=400)
        contract.invoke("restore", body=backup, node=other.addresses[1], after_job=10**6, paused="false", tokens="true")


def check_recovery(contract: Contract, cluster: Cluster) -> None:
    contract.invoke("recover", body={"accept_data_loss": True}, expect=409)
    with Cluster(cluster.directory / "pair", 2) as pair:
        pair.kill(2)
        contract.invoke("recover", node=pair.addresses[1], expect=400)
        contract.invoke("recover", body={"accept_data_loss": True}, node=pair.addresses[1])


def check_test_clock(contract: Contract) -> None:
    invoke = contract.invoke
    invoke("advanceClock", body={"advance_ms": 1}, expect=409)
    invoke("showIdle", expect=409)
    with Node(binary()) as node:
        address = node.address.removeprefix("http://")
        invoke("advanceClock", body={"advance_ms": 1000}, node=address)
        invoke("advanceClock", body={"advance_ms": -1}, node=address, expect=400)
        invoke("showIdle", node=address)


def check_membership(contract: Contract, cluster: Cluster) -> None:
    invoke = contract.invoke
    peer = cluster.add(2)
    invoke("addMember", body={"peer": "nowhere"}, expect=400)
    invoke("addMember", body={"peer": peer, "id": 2, "api": cluster.addresses[2]})
    while not invoke("showCluster", node=cluster.addresses[2])["leader"]:
        time.sleep(0.05)
    invoke("submitJobs", body={"sleep": 0}, node=cluster.addresses[2], expect=307)

    invoke("promoteMember", 2, headers={"raftq-timeout-ms": "20000"})
    invoke("promoteMember", 9, expect=404)
    invoke("showCluster")
    invoke("showHealth")

    invoke("snapshot")
    invoke("snapshot", body={"colour": 1}, expect=400)
    invoke("transfer", body={"to": 9}, expect=404)
    invoke("transfer", body={"to": 1, "now": True})

    invoke("removeMember", 2)
    invoke("removeMember", 2, expect=404)

"""Whoever holds a lease is visible, whatever has happened to its registration."""

import random
from contextlib import closing

import pytest

from chaos.harness.api import Api
from chaos.harness.terminal import finish
from chaos.promises import Promise

ACTIONS = ["claim", "claim", "finish", "register", "unregister", "evict"]
STEPS = 40


@pytest.fixture
def operator(node):
    with closing(Api(node, node.admin_token_file)) as api:
        yield api


def act(terminal, operator, action, worker, grants):
    path = f"/v1/workers/{worker}"
    if action == "claim":
        terminal.api.submit([{"queue": terminal.name, "kind": "long", "args": 0}])
        grants += terminal.worker_api.call("POST", "/v1/claim", terminal.claim(1, worker={"id": worker}))["jobs"]
    elif action == "finish" and grants:
        terminal.worker_api.call("POST", "/v1/leases", {"items": [finish(grants.pop(), outcome="success")]})
    elif action == "evict" and grants:
        operator.call("POST", f"{path}/evict", {"force": True})
        grants.clear()
    elif action in ("register", "unregister"):
        terminal.worker_api.call("PUT", path, {"queues": [terminal.name]})
        if action == "unregister":
            terminal.worker_api.call("DELETE", path)


def test_worker_list_accounts_for_every_lease(terminal, operator, verdict, seed, repetitions):
    generator = random.Random(seed)
    grants = {f"{terminal.name}-{number}": [] for number in range(3)}
    steps = [("claim", worker) for worker in grants]
    steps += [(generator.choice(ACTIONS), generator.choice(list(grants))) for _ in range(STEPS * repetitions)]
    steps += [(action, worker) for action in ("unregister", "evict") for worker in grants]

    for count, (action, worker) in enumerate(steps, 1):
        act(terminal, operator, action, worker, grants[worker])

        granted = {name: len(held) for name, held in grants.items() if held}
        entries = operator.get("/v1/workers")["workers"]
        listed = {entry["id"]: entry["held"] for entry in entries if entry["id"] in grants and entry["held"]}
        verdict.compare(Promise.VISIBLE_HOLDERS, {"granted": granted, "listed": listed}, str(steps[:count]))

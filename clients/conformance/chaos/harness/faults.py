"""Kills, stops, freezes, partitions and overloads processes, breaks disks and clocks, and repairs each fault after a while."""

import random
import signal
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from itertools import product

from runner.polling import PATIENCE_S, until

from ..promises import Promise, Verdict
from .deployment import LEASE_MS, Deployment
from .heavy_clients import LARGE_QUEUE, HeavyClients

MESSAGE_LOSS = 0.02
#: A leader whose disk hangs for five seconds transfers leadership, so some hangs end before that and some after.
HANG_S = (2, 7)
#: With this disk, a node has less free space than new jobs must leave.
SMALL_DISK_BYTES = 48 << 20
#: An ordinary run is too short for more faults, so `test_machine_faults.py` applies the others by themselves.
NODE_FAULTS = ["kill", "stop", "freeze", "partition", "hang the disk of"]
SOAK_FAULTS = [*NODE_FAULTS, "flood", "stall transfers of", "shrink the disk of", "move the clock of"]


class Faults:
    """Nodes and workers fail independently, so that their faults overlap. `spared_node` is never restarted."""

    def __init__(self, deployment: Deployment, verdict: Verdict, seed: int, spared_node: int | None = None) -> None:
        self._deployment = deployment
        self._verdict = verdict
        self._seed = seed
        self._spared_node = spared_node
        self._stopped = threading.Event()

    @contextmanager
    def injected(self, kinds: list[str]) -> Iterator[None]:
        node_faults = list(product(kinds, ["leader", "any"]))
        worker_faults = list(product(["kill", "stop", "freeze"], self._deployment.workers))

        self._deployment.client_network.loss = MESSAGE_LOSS
        with ThreadPoolExecutor() as pool:
            loops = [
                pool.submit(self._repeat, self._disturb_node, node_faults, calm_s=3),
                pool.submit(self._repeat, self._disturb_worker, worker_faults, calm_s=1),
            ]
            try:
                yield
            finally:
                self._deployment.client_network.loss = 0
                self._stopped.set()
        for loop in loops:
            loop.result()

        for queue in self._deployment.workers:
            self._check_is_running(queue)

    def _repeat(self, disturb: Callable[[str, str, random.Random], None], faults: list[tuple[str, str]], calm_s: float) -> None:
        choices = random.Random(self._seed)
        while True:
            # Unlike independent choices, a shuffled list gives even a short run every kind of fault.
            for fault, target in choices.sample(faults, len(faults)):
                if self._stopped.wait(calm_s * choices.uniform(0.5, 1.5)):
                    return
                disturb(fault, target, choices)

    def _disturb_node(self, fault: str, target: str, choices: random.Random) -> None:
        cluster = self._deployment.cluster
        leader = cluster.leader()
        node = leader if target == "leader" else choices.choice(list(cluster.addresses))
        if node == self._spared_node and fault in ("kill", "stop"):
            fault = "freeze"

        self._deployment.history.add_fault(f"{fault} node {node}, while node {leader} leads")
        match fault:
            case "kill":
                cluster.kill(node)
            case "stop":
                cluster.processes[node].terminate()
                cluster.processes[node].wait(PATIENCE_S)
                del cluster.processes[node]
            case "freeze":
                cluster.freeze(node)
            case "partition":
                self._deployment.peer_network.isolated = node
            case _:
                with self._strained(fault, node):
                    time.sleep(choices.uniform(*HANG_S))
                return
        time.sleep(choices.uniform(1, 2.5))

        self._deployment.peer_network.isolated = None
        cluster.start()
        self._deployment.node_restarts += fault in ("kill", "stop")
        self._deployment.client_network.forget_old_requests()

    @contextmanager
    def _strained(self, fault: str, node: int) -> Iterator[None]:
        """Applies a fault that leaves the node running and connected."""
        machines = self._deployment.machines
        with ExitStack() as repairs:
            clients = repairs.enter_context(closing(HeavyClients(self._deployment.cluster, node)))
            match fault:
                case "hang the disk of":
                    repairs.enter_context(machines.hung_disk(node))
                case "move the clock of":
                    repairs.enter_context(machines.wrong_clock(node))
                case "shrink the disk of":
                    repairs.enter_context(machines.small_disk(node, SMALL_DISK_BYTES))
                    clients.download_slowly("/v1/cluster/backup")
                case "stall transfers of":
                    clients.stall_uploads()
                    clients.download_slowly("/v1/cluster/backup")
                case "flood":
                    clients.submit_large_jobs()
            yield

        if fault == "flood":
            # Retention deletes only finished jobs.
            self._deployment.admin_api.call("POST", "/v1/jobs/bulk", {"do": "cancel", "select": {"queue": LARGE_QUEUE}})

    def _disturb_worker(self, fault: str, queue: str, choices: random.Random) -> None:
        worker = self._deployment.workers[queue]
        self._check_is_running(queue)

        self._deployment.history.add_fault(f"{fault} the worker of {queue}")
        match fault:
            case "kill":
                worker.restart()
            case "stop":
                worker.send_signal(signal.SIGTERM)
                try:
                    until(f"the worker of {queue} to exit after SIGTERM", worker.has_exited)
                except AssertionError as timeout:
                    self._report(queue, str(timeout))
                worker.restart()
            case "freeze":
                worker.send_signal(signal.SIGSTOP)
                time.sleep(choices.uniform(0.5, 1.3) * LEASE_MS / 1000)
                worker.send_signal(signal.SIGCONT)

    def _check_is_running(self, queue: str) -> None:
        worker = self._deployment.workers[queue]
        if worker.has_exited():
            self._report(queue, f"the worker of {queue} exited by itself")
            worker.restart()

    def _report(self, queue: str, summary: str) -> None:
        log = (self._deployment.directory / f"{queue}.log").read_text().splitlines()
        self._verdict.add(Promise.RESILIENT_WORKERS, summary, "\n".join(log[-50:]))

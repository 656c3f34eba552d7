"""Kills, stops, freezes and partitions processes, hangs disks, and repairs each fault after a while."""

import random
import signal
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from itertools import product

from runner.polling import PATIENCE_S, until

from ..promises import Promise, Verdict
from .deployment import LEASE_MS, Deployment

MESSAGE_LOSS = 0.02
#: A leader whose disk hangs for five seconds transfers leadership, so some hangs end before that and some after.
HANG_S = (2, 7)


class Faults:
    """Nodes and workers fail independently, so that their faults overlap. `spared_node` is never restarted."""

    def __init__(self, deployment: Deployment, verdict: Verdict, seed: int, spared_node: int | None = None) -> None:
        self._deployment = deployment
        self._verdict = verdict
        self._seed = seed
        self._spared_node = spared_node
        self._stopped = threading.Event()

    @contextmanager
    def injected(self) -> Iterator[None]:
        node_faults = list(product(["kill", "stop", "freeze", "partition", "hang the disk of"], ["leader", "any"]))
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
            case "hang the disk of":
                with self._deployment.disks.hung(node):
                    time.sleep(choices.uniform(*HANG_S))
                return
        time.sleep(choices.uniform(1, 2.5))

        self._deployment.peer_network.isolated = None
        cluster.start()
        self._deployment.node_restarts += fault in ("kill", "stop")
        self._deployment.client_network.forget_old_requests()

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

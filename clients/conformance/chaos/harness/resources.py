"""Checks that nodes stay within their memory, and that the memory and the descriptors of long-lived processes level off."""

import os
import threading
from collections import defaultdict
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from statistics import median

from local_cluster import Cluster

#: The least memory that a node accepts.
MEMORY_MIB = 256
MEMORY_VARIABLES = {"RAFTQ_MEMORY_MB": str(MEMORY_MIB)}
PEAK_INTERVAL_S = 0.05
#: A leak grows by the same amount in each third of a run, whereas a cache slows down as it fills.
SLOWDOWN = 0.5
#: Growth up to these amounts is noise from allocators and connection pools.
NOISE = {"MiB": 16, "descriptors": 32}
#: All of a node's buffers are small and soon full, so its memory must be flat, and may not even grow more and more slowly.
NODE_NOISE_MIB = 8
#: With the default bound, the caches of a node would fill throughout a soak on a slow machine, which looks like a leak.
CACHE_VARIABLES = {"RAFTQ_TEST_CACHE_MB": "16"}
#: After a large block is freed, glibc raises this threshold, and each arena then keeps megabytes of free memory. Large values
#: reach the arenas one by one, which looks like a leak. A fixed threshold returns that memory, but not a block that is in use.
#: Likewise, mimalloc reuses freed pages without returning them, so each new thread of a node would keep megabytes resident.
ALLOCATOR_VARIABLES = {"MALLOC_MMAP_THRESHOLD_": str(128 * 1024), "MIMALLOC_PURGE_DELAY": "0"}


@contextmanager
def memory_limit(cluster: Cluster) -> Iterator[dict[int, float]]:
    """Fails if a node exceeds its memory during the block, and yields the peaks in MiB. A cgroup would need root."""
    peaks = dict.fromkeys(cluster.addresses, 0.0)
    stopped = threading.Event()

    def watch() -> None:
        while not stopped.wait(PEAK_INTERVAL_S):
            for node, process in cluster.processes.copy().items():
                # A fault may have killed the node.
                with suppress(FileNotFoundError, ProcessLookupError):
                    peaks[node] = max(peaks[node], _anonymous_bytes(process.pid) / 2**20)

    watcher = threading.Thread(target=watch)
    watcher.start()
    try:
        yield peaks
    finally:
        stopped.set()
        watcher.join()
        for node, peak in peaks.items():
            assert peak <= MEMORY_MIB, f"node {node} took {peak:.0f} MiB, although its memory is {MEMORY_MIB} MiB"


class ResourceMonitor:
    def __init__(self, node_pid: int, client_pids: dict[str, int], store_bytes: Callable[[], float | None]) -> None:
        """`store_bytes` returns the memory that the node reports for its store's buffers and caches, if it responds."""
        self._store_bytes = store_bytes
        self._pids = {"node": node_pid, **client_pids}
        self._samples: defaultdict[tuple[str, str], list[float]] = defaultdict(list)

    def sample(self) -> None:
        for name, pid in self._pids.items():
            explained = self._store_bytes() if name == "node" else 0
            if explained is not None:
                self._samples[name, "MiB"].append((_anonymous_bytes(pid) - explained) / 2**20)

            # Only root can list the descriptors of a node, but since Linux 6.2, the directory's size is their number.
            descriptors = Path(f"/proc/{pid}/fd")
            self._samples[name, "descriptors"].append(descriptors.stat().st_size or len(os.listdir(descriptors)))

    def trends(self) -> list[str]:
        return [self._describe(*series) for series in self._samples]

    def leaks(self) -> list[str]:
        return [self._describe(*series) for series in self._samples if self._keeps_growing(*series)]

    def _keeps_growing(self, name: str, unit: str) -> bool:
        early, middle, late = self._thirds(name, unit)
        # A single jump is not a trend. For example, a node has more connections while it is the leader.
        if (name, unit) == ("node", "MiB"):
            return min(middle - early, late - middle) > NODE_NOISE_MIB
        return middle - early > NOISE[unit] and late - middle > max(NOISE[unit], (middle - early) * SLOWDOWN)

    def _describe(self, name: str, unit: str) -> str:
        return f"{name}: {', '.join(f'{value:.0f}' for value in self._thirds(name, unit))} {unit}"

    def _thirds(self, name: str, unit: str) -> list[float]:
        values = self._samples[name, unit]
        return [median(values[len(values) * third // 3 : len(values) * (third + 1) // 3]) for third in range(3)]


def _anonymous_bytes(pid: int) -> int:
    _, resident, shared, *_ = map(int, Path(f"/proc/{pid}/statm").read_text().split())
    return (resident - shared) * os.sysconf("SC_PAGESIZE")

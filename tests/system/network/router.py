"""A closed network of namespaces, whose packets pass through a router in this process.

Each host has one TUN device. The router handles IP packets, so its delay also applies to TCP handshakes, which a TCP proxy
would complete instantly. Unlike netem, it needs no optional kernel module besides TUN.
"""

from __future__ import annotations

import fcntl
import heapq
import itertools
import os
import random
import select
import socket
import struct
import subprocess
import threading
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass

from local_cluster import Host

#: The address of the test itself, which stays in its own namespace.
CLIENT_ADDRESS = "10.77.0.254"
#: A link drops a packet that would wait longer than this to be sent, like a router whose buffer is full.
QUEUE_DELAY_MAX_S = 0.1
IDLE_POLL_S = 0.1
PACKET_BYTES_MAX = 65535

# From linux/if_tun.h.
TUNSETIFF = 0x400454CA
IFF_TUN = 0x0001
IFF_NO_PI = 0x1000


@dataclass(frozen=True)
class Conditions:
    """The properties of a link. The bandwidth and the probability of a loss apply to each direction separately."""

    round_trip_ms: float
    megabits_per_second: float = 100
    loss: float = 0


@dataclass
class Link:
    """One direction between two addresses."""

    conditions: Conditions
    loss_generator: random.Random
    busy_until: float = 0
    delivered_bytes: int = 0

    def transmit(self, size: int, now: float) -> float | None:
        """Returns the time at which a packet arrives, or `None` if it is dropped."""
        if self.loss_generator.random() < self.conditions.loss or self.busy_until - now > QUEUE_DELAY_MAX_S:
            return None
        self.busy_until = max(now, self.busy_until) + size * 8 / (self.conditions.megabits_per_second * 1e6)
        self.delivered_bytes += size
        return self.busy_until + self.conditions.round_trip_ms / 2000


class Router:
    """Forwards packets between TUN devices. `devices` maps each address to the file descriptor of its device."""

    def __init__(self, devices: Mapping[str, int], conditions: Conditions, seed: int) -> None:
        self._devices = devices
        # The test observes the cluster over links without delay or loss.
        self.links = {
            pair: Link(Conditions(0) if CLIENT_ADDRESS in pair else conditions, random.Random(f"{seed} {pair}"))
            for pair in itertools.permutations(devices, 2)
        }
        #: A heap of the arrival time, the destination device and the packet.
        self._in_flight: list[tuple[float, int, bytes]] = []

    def set_conditions(self, address: str, conditions: Conditions) -> None:
        """Changes the links between one host and all other hosts."""
        for pair, link in self.links.items():
            if address in pair and CLIENT_ADDRESS not in pair:
                link.conditions = conditions

    def run(self, stop: threading.Event) -> None:
        while not stop.is_set():
            timeout = max(0, self._in_flight[0][0] - time.monotonic()) if self._in_flight else IDLE_POLL_S
            for device in select.select(list(self._devices.values()), [], [], timeout)[0]:
                self._route(os.read(device, PACKET_BYTES_MAX))
            while self._in_flight and self._in_flight[0][0] <= time.monotonic():
                _, device, packet = heapq.heappop(self._in_flight)
                os.write(device, packet)

    def _route(self, packet: bytes) -> None:
        if packet[0] >> 4 != 4:  # Not IPv4.
            return
        source, destination = socket.inet_ntoa(packet[12:16]), socket.inet_ntoa(packet[16:20])
        link = self.links.get((source, destination))
        if link and (arrival := link.transmit(len(packet), time.monotonic())):
            heapq.heappush(self._in_flight, (arrival, self._devices[destination], packet))


@contextmanager
def start_network(host_count: int, conditions: Conditions, seed: int) -> Iterator[tuple[Router, list[Host]]]:
    """Creates the hosts and connects the current network namespace to them."""
    with ExitStack() as stack:
        hosts = [Host(f"10.77.0.{number}", stack.enter_context(create_namespace())) for number in range(1, host_count + 1)]
        devices = {host.address: stack.enter_context(create_device(host)) for host in [*hosts, Host(CLIENT_ADDRESS)]}

        router = Router(devices, conditions, seed)
        stop = threading.Event()
        thread = threading.Thread(target=router.run, args=[stop])
        thread.start()
        stack.callback(thread.join)
        stack.callback(stop.set)
        yield router, hosts


@contextmanager
def create_namespace() -> Iterator[Sequence[str]]:
    """Yields the command prefix that enters a new network namespace. A process holds it open, so it needs no global name."""
    with subprocess.Popen(
        ["unshare", "--net", "sh", "-c", "echo; exec cat"], stdin=subprocess.PIPE, stdout=subprocess.PIPE
    ) as holder:
        if not (holder.stdout and holder.stdout.readline()):
            raise OSError("cannot create a network namespace")
        yield ["nsenter", f"--net=/proc/{holder.pid}/ns/net"]


@contextmanager
def create_device(host: Host) -> Iterator[int]:
    """Yields the file descriptor of the host's TUN device. Closing it removes the device."""
    with open("/dev/net/tun", "r+b", buffering=0) as device:
        fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH22x", b"tun0", IFF_TUN | IFF_NO_PI))
        if host.command_prefix:
            # The device starts out in this process's namespace, and moves to the namespace of the shell.
            move = f"nsenter --target {os.getpid()} --net ip link set tun0 netns $$; exit"
            subprocess.run([*host.command_prefix, "sh", "-c", move], check=True)
        setup = f"link set lo up\naddress add {host.address}/24 dev tun0\nlink set tun0 up\n"
        subprocess.run([*host.command_prefix, "ip", "-batch", "-"], input=setup, text=True, check=True)
        yield device.fileno()

"""A browser for the scripts that look at the web page, and a node for it."""

from __future__ import annotations

import json
import os
import pathlib
import socket
import subprocess
import tempfile
import time
import urllib.error
import urllib.request
import uuid
from collections.abc import Callable
from typing import Any, TypeVar

Found = TypeVar("Found")

# Test runs at the same time may each have an address of their own on loopback.
HOST = os.environ.get("RAFTQ_TEST_HOST", "127.0.0.1")
ELEMENT = "element-6066-11e4-a52e-4f735466cecf"
# The refusals after which docs/http.md tells a client to repeat its request under the same key.
PASSING = ("no_leader", "timeout", "outcome_unknown")


def exchange(method: str, url: str, body: object = None, headers: dict[str, str] | None = None) -> Any:
    """One request with JSON, and its answer."""
    data = None if body is None else json.dumps(body).encode()
    asked = urllib.request.Request(url, data, {"content-type": "application/json", **(headers or {})}, method=method)
    with urllib.request.urlopen(asked, timeout=60) as answer:
        return json.load(answer)


def request(method: str, url: str, body: object = None) -> Any:
    """Asks a node. A change of the leader is waited out, and a write has one effect."""
    headers = {"raftq-forward": "1"}
    if method != "GET":
        headers["idempotency-key"] = uuid.uuid4().hex
    end = time.monotonic() + 30
    while True:
        try:
            return exchange(method, url, body, headers)
        except urllib.error.HTTPError as refusal:
            is_passing = refusal.code in (503, 504) and json.load(refusal)["error"]["code"] in PASSING
            if not is_passing or time.monotonic() > end:
                raise
        time.sleep(0.2)


class OverdueError(AssertionError):
    """What `until` has waited for did not come."""


def until(what: str, check: Callable[[], Found | None], seconds: float = 15) -> Found:
    """Waits until `check` gives something true. If `check` itself waits in vain, it is tried again while there is time."""
    end = time.monotonic() + seconds
    while True:
        try:
            found, cause = check(), None
        except (OSError, LookupError, OverdueError) as error:
            found, cause = None, error
        if found:
            return found
        if time.monotonic() > end:
            raise OverdueError(f"not within {seconds} s: {what}") from cause
        time.sleep(0.1)


RESERVED: list[socket.socket] = []


def free_port(host: str = HOST) -> int:
    """A port that nobody else is given while this script runs, also before its server starts and while it is down.

    Linux lets a server with SO_REUSEADDR listen beside a socket that is only bound.
    """
    held = socket.socket()
    held.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    held.bind((host, 0))
    RESERVED.append(held)
    return int(held.getsockname()[1])


class Nodes:
    """A cluster on loopback, with its data and logs in a folder.

    The tests of the Python package have their own, because they are packaged with it.
    """

    def __init__(self, raftq: str, folder: str, size: int = 1, slots: int = 2, queues: tuple[str, ...] = ("default",)) -> None:
        members = [(at + 1, f"{HOST}:{free_port()}", f"{HOST}:{free_port()}") for at in range(size)]
        lines = [f'id = {at}\napi = "{api}"\npeer = "{peer}"\n' for at, api, peer in members]
        others = "".join(f"[[member]]\n{line}" for line in lines) + f"[pool]\nsize = {slots}\nqueues = {json.dumps(queues)}\n"
        # With the timers of `lan` a busy machine changes its leader, which interrupts the jobs that run.
        others += '[raft]\nprofile = "test"\n'
        self.api = [api for _, api, _ in members]
        self.logs = [pathlib.Path(folder, f"node{at}.log") for at, _, _ in members]
        self.commands = []
        for (at, _, _), line in zip(members, lines, strict=True):
            config = pathlib.Path(folder, f"node{at}.toml")
            config.write_text(f'{line}data_dir = "{folder}/data{at}"\n{others}')
            self.commands.append([raftq, "node", "--config", str(config), "--init-if-new"])
        self.running = [self.start(at) for at in range(size)]

    def start(self, at: int) -> subprocess.Popen[bytes]:
        with self.logs[at].open("a") as out:
            return subprocess.Popen(self.commands[at], stdout=out, stderr=out)

    def restart(self, at: int) -> None:
        self.kill(at)
        self.running[at] = self.start(at)
        self.ready()

    def ready(self) -> None:
        for api in self.api:
            until(f"{api} serves", lambda api=api: urllib.request.urlopen(f"http://{api}/readyz", timeout=5), 30)  # type: ignore[misc]

    def leader(self) -> int:
        """Which of the nodes that run leads."""
        for at, api in enumerate(self.api):
            if self.running[at].poll() is None:
                seen = request("GET", f"http://{api}/v1/cluster")
                if seen["leader"]:
                    return int(seen["leader"]["id"]) - 1
        raise LookupError("no leader yet")

    def kill(self, *which: int) -> None:
        """Kills these nodes, or all."""
        for at in which or range(len(self.running)):
            self.running[at].kill()
            self.running[at].wait()


class Browser:
    """Chromium, by the WebDriver protocol."""

    def __init__(self, folder: str, width: int = 1280, height: int = 800, *more: str) -> None:
        port = free_port("127.0.0.1")
        self.driver = subprocess.Popen(["chromedriver", f"--port={port}"], stdout=subprocess.DEVNULL)
        base = f"http://127.0.0.1:{port}"
        flags = ["--headless=new", "--disable-gpu", "--no-first-run", "--disable-background-networking"]
        flags += ["--disable-component-update", "--disable-sync", f"--window-size={width},{height}", *more]
        flags += [f"--user-data-dir={tempfile.mkdtemp(dir=folder)}"]
        if os.geteuid() == 0:
            flags.append("--no-sandbox")
        wanted = {"alwaysMatch": {"goog:chromeOptions": {"args": flags}, "goog:loggingPrefs": {"browser": "ALL"}}}
        try:
            until("chromedriver answers", lambda: exchange("GET", f"{base}/status"))
            session = exchange("POST", f"{base}/session", {"capabilities": wanted})["value"]["sessionId"]
        except BaseException:
            self.driver.kill()
            raise
        self.session = f"{base}/session/{session}"

    def call(self, method: str, path: str, body: object = None) -> Any:
        return exchange(method, self.session + path, body)["value"]

    def devtools(self, command: str, **params: object) -> None:
        self.call("POST", "/goog/cdp/execute", {"cmd": command, "params": params})

    def go(self, url: str) -> None:
        """As by the address bar, also where only the part behind `#` changes and the page stays."""
        self.let_go()
        self.call("POST", "/url", {"url": url})
        self.settle()

    def let_go(self) -> None:
        """Takes the pointer and the focus away: a list that has either lets no new rows in."""
        self.devtools("Input.dispatchMouseEvent", type="mouseMoved", x=0, y=0)
        self.run("document.activeElement?.blur()")

    def settle(self) -> None:
        """Lets the page handle the events that are due, such as that of a new address."""
        self.call("POST", "/execute/async", {"script": "requestAnimationFrame(() => setTimeout(arguments[0]))", "args": []})

    def move_to_noon(self) -> None:
        """Chooses a time zone in which the day does not change for eleven hours."""
        # The sign in these names is that of the hours to the west.
        self.devtools("Emulation.setTimezoneOverride", timezoneId=f"Etc/GMT{time.gmtime().tm_hour - 12:+}")

    def resize(self, width: int, height: int) -> None:
        """Makes the page smaller than a window can be, as on a phone."""
        self.devtools("Emulation.setDeviceMetricsOverride", width=width, height=height, deviceScaleFactor=1, mobile=True)

    def run(self, script: str, *args: object) -> Any:
        return self.call("POST", "/execute/sync", {"script": script, "args": list(args)})

    def find(self, path: str) -> str:
        """The first visible element of an XPath."""

        def look() -> str | None:
            found = self.call("POST", "/elements", {"using": "xpath", "value": path})
            return next((one[ELEMENT] for one in found if self.call("GET", f"/element/{one[ELEMENT]}/displayed")), None)

        return until(path, look)

    # The page may replace an element between finding and using it, so both are tried again.
    def text(self, path: str) -> str:
        return str(until(path, lambda: [self.call("GET", f"/element/{self.find(path)}/text")])[0])

    def click(self, path: str) -> None:
        """A click as a person does it: the driver refuses if something lies over the element."""
        until(f"a click on {path}", lambda: [self.call("POST", f"/element/{self.find(path)}/click", {})])

    def type(self, path: str, text: str) -> None:
        element = self.find(path)
        self.call("POST", f"/element/{element}/clear", {})
        self.call("POST", f"/element/{element}/value", {"text": text})
        self.settle()

    def press(self, keys: str) -> None:
        """Keys for whatever has the focus."""
        active = self.call("GET", "/element/active")[ELEMENT]
        self.call("POST", f"/element/{active}/value", {"text": keys})

    def end(self) -> None:
        try:
            self.call("DELETE", "")
        finally:
            self.driver.terminate()
            self.driver.wait()

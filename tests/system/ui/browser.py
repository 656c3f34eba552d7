"""Controls headless Chromium through the WebDriver protocol."""

from __future__ import annotations

import base64
import json
import os
import subprocess
import time
import urllib.request
from typing import Any

from local_cluster import reserve_port
from polling import TIMEOUT_S, until

# The full browser spends CPU time on its own interface, even in headless mode. The command on PATH is a wrapper,
# which would leave the browser running when it is killed.
PROGRAM = "/usr/lib/chromium/chromium-headless-shell"
ELEMENT_KEY = "element-6066-11e4-a52e-4f735466cecf"
ENTER, ESCAPE, LEFT, DOWN = "\ue007", "\ue00c", "\ue012", "\ue015"

# Returns the visible elements that match a CSS selector and, optionally, have exactly the given text.
FIND = """
const [selector, text] = arguments;
const elements = [...document.querySelectorAll(selector)].filter((element) =>
  (element.closest("select") ?? element).checkVisibility({ visibilityProperty: true })
  && (text === null || element.textContent.trim() === text));
"""


def send_json(method: str, url: str, body: object = None) -> Any:
    data = None if body is None else json.dumps(body).encode()
    request = urllib.request.Request(url, data, {"content-type": "application/json"}, method=method)
    with urllib.request.urlopen(request, timeout=TIMEOUT_S) as response:
        return json.load(response)


class Browser:
    def __init__(self, *extra_flags: str) -> None:
        self._reservation = reserve_port("127.0.0.1")
        port = self._reservation.getsockname()[1]
        self._driver = subprocess.Popen(["chromedriver", f"--port={port}"], stdout=subprocess.DEVNULL)

        flags = ["--disable-gpu", "--disable-quic", "--disable-dev-shm-usage", *extra_flags]
        if os.geteuid() == 0:
            flags.append("--no-sandbox")
        capabilities = {"goog:chromeOptions": {"binary": PROGRAM, "args": flags}, "goog:loggingPrefs": {"browser": "ALL"}}
        capabilities["timeouts"] = {"script": 90_000}

        base = f"http://127.0.0.1:{port}"
        try:
            until("chromedriver responds", lambda: send_json("GET", f"{base}/status"))
            session = send_json("POST", f"{base}/session", {"capabilities": {"alwaysMatch": capabilities}})
        except BaseException:
            self._driver.kill()
            raise
        self._session = f"{base}/session/{session['value']['sessionId']}"

    def close(self) -> None:
        try:
            self.call("DELETE", "")
        finally:
            self._driver.terminate()
            self._driver.wait()
            self._reservation.close()

    def call(self, method: str, path: str, body: object = None) -> Any:
        return send_json(method, self._session + path, body)["value"]

    def devtools(self, command: str, **params: object) -> Any:
        return self.call("POST", "/goog/cdp/execute", {"cmd": command, "params": params})

    def run(self, script: str, *arguments: object) -> Any:
        """Runs the body of a function in the page. A returned promise is awaited."""
        return self.call("POST", "/execute/sync", {"script": script, "args": list(arguments)})

    def go(self, url: str) -> None:
        self.release()
        self.call("POST", "/url", {"url": url})
        self.settle()

    def settle(self) -> None:
        """Lets the page handle pending events, such as a change of the URL's fragment."""
        script = "return new Promise((resolve) => requestAnimationFrame(() => setTimeout(resolve, 0, true)))"
        # The script fails if the page reloads in the meantime.
        until("the page draws a frame", lambda: self.run(script))

    def release(self) -> None:
        """Removes the pointer and the focus from the content, because either one freezes a list."""
        self.devtools("Input.dispatchMouseEvent", type="mouseMoved", x=0, y=0)
        self.run("document.activeElement?.blur()")

    def emulate(self, width: int, height: int, theme: str = "light", scale: float = 1) -> None:
        self.devtools("Emulation.setDeviceMetricsOverride", width=width, height=height, deviceScaleFactor=scale, mobile=False)
        self.devtools("Emulation.setEmulatedMedia", features=[{"name": "prefers-color-scheme", "value": theme}])

    def move_to_noon(self) -> None:
        """Selects a time zone in which the date does not change for eleven hours."""
        # The sign in these zone names counts hours to the west.
        self.devtools("Emulation.setTimezoneOverride", timezoneId=f"Etc/GMT{time.gmtime().tm_hour - 12:+}")

    def texts(self, selector: str) -> list[str]:
        """Returns the text of each visible match, without waiting."""
        return self.run(FIND + "return elements.map((element) => element.innerText.trim())", selector, None)

    def find(self, selector: str, text: str | None = None) -> str:
        """Returns the first visible match, without waiting."""
        elements = self.run(FIND + "return elements.slice(0, 1)", selector, text)
        assert elements, f"nothing matches {selector} with the text {text!r}; found {self.texts(selector)}"
        return elements[0][ELEMENT_KEY]

    def send_keys(self, element: str, keys: str) -> None:
        self.call("POST", f"/element/{element}/value", {"text": keys})
        self.settle()

    def press(self, keys: str) -> None:
        """Sends keys to the element that has the focus."""
        self.send_keys(self.call("GET", "/element/active")[ELEMENT_KEY], keys)

    def screenshot(self) -> bytes:
        return base64.b64decode(self.call("GET", "/screenshot"))

    def take_log(self) -> list[dict[str, str]]:
        return self.call("POST", "/se/log", {"type": "browser"})

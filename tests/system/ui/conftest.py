"""Gives each test a new node. All tests share one browser, because starting a browser is slow."""

from __future__ import annotations

import contextlib
import pathlib
from collections.abc import Iterator

import pytest
from browser import Browser
from cluster import HOST, HOUR_MS, Cluster, Node
from page import INSTRUMENTATION, Page


@pytest.fixture(scope="session")
def browser() -> Iterator[Browser]:
    other_site = f"--host-resolver-rules=MAP other-site.test {HOST}"
    with contextlib.closing(Browser(other_site)) as browser:
        browser.move_to_noon()
        browser.devtools("Page.addScriptToEvaluateOnNewDocument", source=INSTRUMENTATION)
        yield browser


@pytest.fixture(scope="session", autouse=True)
def cluster_with_dead_worker(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """The worker holds job 1. It dies before the first test, because its registration takes 70 seconds to expire."""
    with Cluster(tmp_path_factory.mktemp("d"), 1) as cluster:
        cluster.start_worker("gpu-1", "--queue", "train")
        node = cluster.nodes[1]
        node.wait_for("running", node.submit(sleep=3600, queue="train", lease_ms=HOUR_MS))
        cluster.kill_workers()
        yield cluster


@pytest.fixture
def cluster_size() -> int:
    """A test overrides this by parametrizing it."""
    return 1


@pytest.fixture
def cluster(tmp_path_factory: pytest.TempPathFactory, cluster_size: int) -> Iterator[Cluster]:
    with Cluster(tmp_path_factory.mktemp("c"), cluster_size) as cluster:
        yield cluster
        # pytest shows this output only for a failed test.
        print(cluster.log(1)[-4000:])


@pytest.fixture
def node(cluster: Cluster) -> Node:
    return cluster.nodes[1]


@pytest.fixture
def page(browser: Browser, node: Node) -> Iterator[Page]:
    """Also fails the test if the page logs a script error or violates its content security policy."""
    browser.emulate(1400, 900)
    page = Page(browser, node.url)
    yield page
    browser.call("POST", "/url", {"url": "about:blank"})
    browser.devtools("Network.clearBrowserCookies")
    browser.devtools("Storage.clearDataForOrigin", origin=page.url, storageTypes="local_storage")
    # The browser also logs every rejected API request, and tests cause those on purpose.
    errors = [entry["message"] for entry in browser.take_log() if entry["level"] == "SEVERE" and entry["source"] != "network"]
    assert not errors


@pytest.fixture
def gate(tmp_path: pathlib.Path) -> Iterator[pathlib.Path]:
    """A file that keeps a command running until the file is deleted, at the latest at the end of the test."""
    path = tmp_path / "gate"
    path.touch()
    yield path
    path.unlink(missing_ok=True)

"""The options of the generated tests, and the rule by which a violation fails them."""

import random
from collections import Counter
from contextlib import closing

import pytest
from joined_cluster import JoinedCluster

from chaos.harness.clock_node import ClockNode
from chaos.harness.lifetime import Lifetime
from chaos.harness.terminal import Terminal
from chaos.promises import Verdict

HISTORIES_SHOWN = 5


def pytest_addoption(parser):
    parser.addoption("--seed", type=int, default=1, help="determines the workloads and the faults, but not their timing")
    parser.addoption("--soak", type=float, default=0, metavar="MINUTES", help="inject faults for this long, and check for leaks")
    parser.addoption("--story", default="", metavar="TEXT", help="play only the stories whose names contain this text")


@pytest.fixture(scope="session")
def seed(request):
    return request.config.getoption("--seed")


@pytest.fixture(scope="session")
def soak_s(request):
    return request.config.getoption("--soak") * 60


@pytest.fixture(scope="session")
def repetitions(soak_s):
    """Multiplies the number of cases of each equivalence test."""
    return 1 + int(soak_s // 300)


@pytest.fixture(scope="session")
def node(tmp_path_factory):
    """Without faults, replicas would only repeat the leader's work."""
    with JoinedCluster(tmp_path_factory.mktemp("node"), size=1) as cluster:
        cluster.start_pool(4)
        yield cluster


@pytest.fixture
def terminal(node, tmp_path):
    with closing(Terminal(node, tmp_path)) as terminal:
        yield terminal


@pytest.fixture(scope="module", params=[JoinedCluster, ClockNode], ids=["failovers", "weeks"])
def aging_cluster(request, tmp_path_factory):
    with request.param(tmp_path_factory.mktemp("aging")) as cluster:
        cluster.start_pool(4)
        yield cluster


@pytest.fixture
def lifetime(aging_cluster, tmp_path, seed, request):
    colleague_token = aging_cluster.token_file("colleague", "submit,work")
    with (
        closing(Terminal(aging_cluster, tmp_path)) as user,
        closing(Terminal(aging_cluster, tmp_path, colleague_token)) as colleague,
    ):
        yield Lifetime(aging_cluster, user, colleague, random.Random(f"{seed} {request.node.name}"))


@pytest.fixture
def verdict(note, tmp_path):
    verdict = Verdict()
    yield verdict

    (tmp_path / "violations.txt").write_text("\n".join(map(str, verdict.violations)))
    for promise, count in Counter(violation.promise for violation in verdict.violations).items():
        note(f"'{promise.value}' is broken (violations: {count})")


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call(item):
    try:
        yield
    finally:
        # A failed assertion must not hide the violations, which may be its cause.
        fail_on_violations(item)


def fail_on_violations(item):
    violations = item.funcargs.get("verdict", Verdict()).violations
    if violations:
        heading = f"violations with --seed {item.config.getoption('--seed')}, all kept in {item.funcargs['tmp_path']}:"
        summaries = [violation.summary for violation in violations]
        pytest.fail("\n".join([heading, *summaries, "", *map(str, violations[:HISTORIES_SHOWN])]), pytrace=False)

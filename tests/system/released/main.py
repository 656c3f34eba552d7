"""Runs the programs of earlier releases with today's node, CLI and clients.

Without arguments, runs the guides and examples of the latest release, except for the programs that today's tests run unchanged.
"""

from __future__ import annotations

import argparse
import os
import sys
import tempfile
import textwrap
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import tomllib
from console_examples import run_commands
from private_tests import remove_private_tests
from programs import MANUAL_TESTS, SUITES, Results
from tree import build_tree, is_unchanged

#: Oldest first.
RELEASES = {"0.13.0": "0ba8ba4", "0.14.0": "d97d3ad"}
ALL_SUITES = ["commands", *SUITES]
EXCEPTIONS = Path(__file__).with_name("exceptions.toml")
REASONS = ["promise", "conflict", "detail"]

#: The arguments of each suite to run. Without arguments, the whole suite runs.
Plan = dict[str, list[str]]


def main() -> None:
    parser = argparse.ArgumentParser(prog="tests/system/released/check", description=__doc__)
    parser.add_argument("--all", action="store_true", help="run everything of every release")
    parser.add_argument("release", nargs="?", choices=RELEASES, help="run everything of this release")
    parser.add_argument("suite", nargs="?", choices=ALL_SUITES, help="run only this suite")
    parser.add_argument("arguments", nargs=argparse.REMAINDER, help="pages for `commands`, or arguments for the test runner")
    options = parser.parse_args()

    if options.all or options.release:
        plan = {suite: options.arguments for suite in ([options.suite] if options.suite else ALL_SUITES)}
        releases = [options.release] if options.release else list(RELEASES)
        # A whole suite fills the machine.
        problems = sum(check_release(release, plan, concurrency=1) for release in releases)
    else:
        latest = list(RELEASES)[-1]
        problems = check_release(latest, plan_manual(latest), concurrency=2)

    if problems:
        sys.exit(f"error: cannot accept {problems} of the results: restore the released behavior, or see {EXCEPTIONS}")


def plan_manual(release: str) -> Plan:
    # Today's tests run the commands only in a terminal, so even unchanged pages run here.
    plan: Plan = {"commands": []}
    for tests in MANUAL_TESTS:
        if is_unchanged(RELEASES[release], tests.sources):
            print(f"{' '.join([release, tests.suite, *tests.arguments])}: today's tests run the same programs", flush=True)
        else:
            plan.setdefault(tests.suite, []).extend(tests.arguments)
    return plan


def check_release(release: str, plan: Plan, *, concurrency: int) -> int:
    """Returns the number of problems."""
    with tempfile.TemporaryDirectory() as directory, ThreadPoolExecutor(concurrency) as pool:
        tree = Path(directory, release)
        build_tree(RELEASES[release], tree)
        remove_private_tests(tree)
        return sum(pool.map(lambda suite: check_suite(release, tree, suite, plan[suite]), plan))


def check_suite(release: str, tree: Path, suite: str, arguments: list[str]) -> int:
    started = time.monotonic()
    if suite == "commands":
        results = run_commands(tree, find_released_binary(RELEASES[release]), arguments)
    else:
        results = SUITES[suite](tree, arguments)

    exceptions = read_exceptions(release, suite)
    if arguments:
        selected = {alias for name in results for alias in aliases(name)}
        exceptions = {name: can_pass for name, can_pass in exceptions.items() if name in selected}
    problems = find_problems(results, exceptions)

    for name, problem in problems.items():
        print(f"FAILED {release} {suite} {name}\n{textwrap.indent(problem, '    ')}")
    counts = f"{len(results)} ran, {len(exceptions)} excepted, {len(problems)} failed"
    print(f"{release} {suite}: {counts} in {time.monotonic() - started:.0f} s", flush=True)
    return len(problems)


def find_released_binary(commit: str) -> Path:
    path = Path(os.environ["RAFTQ_CACHE"], "released", commit, "raftq")
    if not path.exists():
        sys.exit(f"error: cannot find {path}: run scripts/dev/build-released {commit}")
    return path


def read_exceptions(release: str, suite: str) -> dict[str, bool]:
    """Returns the programs that may fail, and whether each can also pass."""
    names = {}
    for exception in tomllib.loads(EXCEPTIONS.read_text()).get("exception", []):
        for program in exception["programs"]:
            listed_release, listed_suite, name = program.split(" ", 2)
            if not any(map(exception.get, REASONS)) or listed_release not in RELEASES or listed_suite not in ALL_SUITES:
                sys.exit(f"error: cannot accept the exception for `{program}`: expected a reason, a release and a suite")
            if (listed_release, listed_suite) == (release, suite):
                names[name] = exception.get("can_pass", False)
    return names


def find_problems(results: Results, exceptions: dict[str, bool]) -> dict[str, str]:
    if not results:
        return {"selection": "nothing ran"}

    failures = {name: failure for name, failure in results.items() if failure is not None}
    problems = {name: failure for name, failure in failures.items() if not aliases(name) & exceptions.keys()}

    may_pass = {name for name in results if exceptions.get(name)}
    for name in sorted(set(exceptions).difference(may_pass, *map(aliases, failures))):
        problems[name] = f"the program passes or does not exist: remove it from {EXCEPTIONS.name}"
    return problems


def aliases(name: str) -> set[str]:
    """An exception names one case of a parameterized test, or the whole test."""
    return {name, name.partition("[")[0]}


if __name__ == "__main__":
    main()

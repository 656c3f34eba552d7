"""Runs the programs from the latest release's manual and examples with today's node, CLI and clients.

Without arguments, leaves out the programs that today's tests run unchanged.
"""

from __future__ import annotations

import argparse
import json
import os
import sys
import tempfile
import textwrap
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from console_examples import run_commands
from exceptions import EXCEPTIONS, read_exceptions
from programs import SUITES, Results
from tree import RELEASE, VERSION, build_tree, is_unchanged

ALL_SUITES = ["commands", *SUITES]
CONCURRENT_SUITES = 2


def main() -> None:
    parser = argparse.ArgumentParser(prog="tests/system/released/check", description=__doc__)
    parser.add_argument("--all", action="store_true", help="also run the programs that have not changed")
    parser.add_argument("suite", nargs="?", choices=ALL_SUITES, help="run only this suite")
    parser.add_argument("pages", nargs="*", help="for `commands`, run only these pages")
    options = parser.parse_args()
    if options.pages and options.suite != "commands":
        parser.error("only the suite `commands` takes pages")

    exceptions = read_exceptions(ALL_SUITES)
    suites = [options.suite] if options.suite else [suite for suite in ALL_SUITES if options.all or needs_run(suite)]

    with tempfile.TemporaryDirectory() as directory, ThreadPoolExecutor(CONCURRENT_SUITES) as pool:
        tree = Path(directory, VERSION)
        build_tree(tree)
        reports = pool.map(lambda suite: check_suite(tree, suite, options.pages, exceptions[suite]), suites)
        failed = [program for report in reports for program in report]

    if failed:
        sys.exit(
            f"error: cannot accept {len(failed)} of the results: restore the released behavior. If a break is deliberate, "
            f"describe it in CHANGELOG.md, and list its programs in {EXCEPTIONS}:\n\n"
            f'[[exception]]\nchangelog = "TITLE"\nprograms = {json.dumps(failed, indent=4)}'
        )


def needs_run(suite: str) -> bool:
    # Today's tests run the commands only in a terminal, so even unchanged pages run here.
    if suite == "commands" or not is_unchanged(SUITES[suite].sources):
        return True
    print(f"{suite}: today's tests run the same programs", flush=True)
    return False


def check_suite(tree: Path, suite: str, pages: list[str], exceptions: set[str]) -> list[str]:
    """Returns the programs whose results are not acceptable."""
    started = time.monotonic()
    results = run_commands(tree, find_released_binary(), pages) if suite == "commands" else SUITES[suite].run(tree)

    if pages:
        exceptions = exceptions & results.keys()
    problems = find_problems(results, exceptions)

    for name, problem in problems.items():
        print(f"FAILED {suite} {name}\n{textwrap.indent(problem, '    ')}")
    counts = f"{len(results)} ran, {len(exceptions)} excepted, {len(problems)} failed"
    print(f"{suite}: {counts} in {time.monotonic() - started:.0f} s", flush=True)
    return [f"{suite} {name}" for name in problems]


def find_released_binary() -> Path:
    path = Path(os.environ["RAFTQ_CACHE"], "released", RELEASE, "raftq")
    if not path.exists():
        sys.exit(f"error: cannot find {path}: run scripts/dev/build-released")
    return path


def find_problems(results: Results, exceptions: set[str]) -> dict[str, str]:
    if not results:
        return {"selection": "nothing ran"}

    failures = {name: failure for name, failure in results.items() if failure is not None}
    problems = {name: failure for name, failure in failures.items() if name not in exceptions}
    for name in sorted(exceptions - failures.keys()):
        problems[name] = f"the program passes or does not exist: remove it from {EXCEPTIONS.name}"
    return problems


if __name__ == "__main__":
    main()

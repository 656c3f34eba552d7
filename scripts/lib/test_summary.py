"""Prints the summary of scripts/test from the files that scripts/lib/stages describes.

Usage: test_summary.py DIRECTORY TOTAL_SECONDS
"""

from __future__ import annotations

import json
import sys
from collections import Counter
from dataclasses import dataclass
from pathlib import Path
from typing import Literal
from xml.etree import ElementTree

SLOWEST_TESTS = 10
FAILURE_LINES = 6
FAILURE_LINE_WIDTH = 200

Outcome = Literal["passed", "failed", "skipped"]

GO_OUTCOMES: dict[str, Outcome] = {"pass": "passed", "fail": "failed", "skip": "skipped"}


@dataclass(frozen=True)
class TestCase:
    name: str
    seconds: float
    outcome: Outcome
    failure: str = ""
    #: What the summary shows even if the test passed, such as a retry.
    notes: tuple[str, ...] = ()


@dataclass(frozen=True)
class Stage:
    name: str
    result: str
    started: int
    seconds: int
    cpu_seconds: int
    tests: list[TestCase]
    skipped_checks: list[str]


def main() -> None:
    directory = Path(sys.argv[1])
    total_seconds = max(int(sys.argv[2]), 1)
    stages = sorted(map(read_stage, directory.glob("*.result")), key=lambda stage: stage.started)
    tests = [test for stage in stages for test in stage.tests]
    print_slowest(tests)
    print_stages(stages, total_seconds)
    outcomes = Counter(test.outcome for test in tests)
    print(f"\ntests: {outcomes['passed']} passed, {outcomes['failed']} failed, {outcomes['skipped']} skipped")


def read_stage(path: Path) -> Stage:
    result, started, elapsed, user, system, name = path.read_text().rstrip("\n").split("\t")
    return Stage(
        name=name,
        result=result,
        started=int(started),
        seconds=int(elapsed),
        cpu_seconds=int(user) + int(system),
        tests=read_report(path.with_suffix(".xml")) + read_go_events(path.with_suffix(".jsonl")),
        skipped_checks=path.with_suffix(".skipped").read_text().splitlines(),
    )


def read_report(path: Path) -> list[TestCase]:
    try:
        report = ElementTree.parse(path)
    except (FileNotFoundError, ElementTree.ParseError):
        # Linters write no report, and a test runner that crashes leaves a partial one. The stage's result covers both.
        return []
    return [read_test(element) for element in report.iter("testcase")]


def read_test(element: ElementTree.Element) -> TestCase:
    name = f"{element.get('classname', '')} {element.get('name', '')}"
    seconds = float(element.get("time", "0"))
    notes = tuple(note.get("value", "") for note in element.findall("properties/property[@name='note']"))
    if failures := element.findall("failure") + element.findall("error"):
        return TestCase(name, seconds, "failed", describe_failure(failures[0]), notes)
    return TestCase(name, seconds, "passed" if element.find("skipped") is None else "skipped", notes=notes)


def describe_failure(failure: ElementTree.Element) -> str:
    message = failure.get("message", "")
    details = failure.text or ""
    # Nextest's details continue its message. Those of the other runners are a traceback.
    return details if details.startswith(message) else message


def read_go_events(path: Path) -> list[TestCase]:
    if not path.exists():
        return []
    events = map(json.loads, path.read_bytes().splitlines())
    return [
        TestCase(f"go {event['Test']}", event.get("Elapsed", 0), GO_OUTCOMES[event["Action"]])
        for event in events
        if "Test" in event and event["Action"] in GO_OUTCOMES
    ]


def print_slowest(tests: list[TestCase]) -> None:
    if not tests:
        return
    print("\nSlowest tests:")
    for test in sorted(tests, key=lambda test: test.seconds, reverse=True)[:SLOWEST_TESTS]:
        print(f"  {test.seconds:6.1f} s  {test.name}")


def print_stages(stages: list[Stage], total_seconds: int) -> None:
    print("\nStages overlap, so their shares of the run add up to more than 100%:")
    print(f"  {'Result':10}  {'Time':>7}  {'Share':>5}  {'CPU':>7}  {'Tests':>5}  Stage")
    for stage in stages:
        share = stage.seconds / total_seconds
        count = len(stage.tests) or ""
        print(f"  {stage.result:10}  {stage.seconds:5} s  {share:5.0%}  {stage.cpu_seconds:5} s  {count:5}  {stage.name}")
        for check in stage.skipped_checks:
            print(f"      {check}")
        for test in stage.tests:
            for note in test.notes:
                print(f"      {note[:FAILURE_LINE_WIDTH]}")
            if test.outcome == "failed":
                print_failure(test)


def print_failure(test: TestCase) -> None:
    print(f"      failed: {test.name}")
    for line in test.failure.splitlines()[:FAILURE_LINES]:
        print(f"          {line[:FAILURE_LINE_WIDTH]}")


if __name__ == "__main__":
    main()

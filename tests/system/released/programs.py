"""Runs a release's examples, the programs in its manual and its client tests, all through the release's own test code."""

from __future__ import annotations

import json
import os
import re
import subprocess
import tempfile
from collections import defaultdict
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from xml.etree import ElementTree

from local_cluster import ROOT, Cluster, binary, clean_environment
from tree import code_blocks

#: The failure of each program, or `None` if it passed.
Results = dict[str, str | None]

SUITE_TIMEOUT_S = 3600

#: These tests check the repository instead of the product: its generator, the style of its manual, and its history.
REPOSITORY_TESTS = [
    "--ignore=tests/test_blocking.py",
    "--ignore=tests/test_released.py",
    "--deselect=tests/test_manual.py::test_programs_of_the_manual_are_tidy",
]


@dataclass(frozen=True)
class ManualTests:
    """Tests that run the programs of a manual. `sources` has the programs and their expected results."""

    suite: str
    arguments: list[str]
    sources: list[str]


def pages(language: str, names: str) -> list[str]:
    return [f"docs/{name}.md#{language}" for name in names.split()]


GUIDES = "README guides/retries guides/schedules guides/limits-and-fairness guides/batches guides/workflows"
PYTHON_PAGES = "clients/python clients/python-workers clients/python-integrations clients/writing-a-worker guides/patterns"

#: Describes the latest release.
MANUAL_TESTS = [
    ManualTests("examples", [], ["examples"]),
    ManualTests(
        "python",
        ["tests/test_guides.py"],
        ["clients/python/tests/test_guides.py", "examples/orders", *pages("python", GUIDES), *pages("console", "README")],
    ),
    ManualTests(
        "python",
        # The type check takes longer than all the programs, so only the whole suite includes it.
        ["tests/test_manual.py", "--deselect=tests/test_manual.py::test_programs_of_the_manual_are_typed"],
        ["clients/python/tests/test_manual.py", *pages("python", PYTHON_PAGES), *pages("console", "clients/python")],
    ),
    ManualTests("python", ["tests/test_clock.py::test_examples_of_the_manual_pass"], pages("python", "clients/testing")),
    ManualTests("python", ["tests/test_generated.py::test_program_of_the_manual_runs"], pages("python", "clients/http")),
    ManualTests(
        "frameworks",
        ["test_django_manual.py"],
        [
            "clients/python/frameworks/test_django_manual.py",
            *pages("python", "clients/django"),
            *pages("console", "clients/django"),
        ],
    ),
    ManualTests(
        "frameworks", ["test_monitoring.py::test_example_in_the_manual_runs"], pages("python", "clients/python-integrations")
    ),
    ManualTests(
        "typescript",
        ["test/guides.test.js"],
        ["clients/typescript/test/guides.test.js", *pages("ts", f"{GUIDES} guides/production about/migrating-from-bullmq")],
    ),
    ManualTests(
        "typescript",
        ["test/package.test.js"],
        pages("ts", "clients/typescript clients/typescript-integrations clients/testing"),
    ),
    ManualTests(
        "go", ["-run=^(Example|TestReminder)"], ["clients/go/example_test.go", *pages("go", "clients/go clients/testing")]
    ),
]


def run_examples(tree: Path, arguments: list[str]) -> Results:
    process = run(["examples/check", *arguments], tree)
    return {"check": process.stdout if process.returncode else None}


def run_python(tree: Path, arguments: list[str]) -> Results:
    processes = [] if arguments else ["-n", "3", "--dist", "loadfile"]
    return run_pytest("", [*REPOSITORY_TESTS, *processes, *arguments], tree / "clients/python")


def run_frameworks(tree: Path, arguments: list[str]) -> Results:
    # One of the tests expects the installed packages next to its directory.
    setup = f"""
        need_postgres
        need_modern_python
        need_virtualenv python-frameworks "$modern_python" "$scripts_lib/../../clients/python/frameworks/requirements.txt"
        {install_packages("..", "${PWD%/*}/packages")}
        cp ../../../docs/clients/{{django,python-integrations}}.md ..
    """
    return run_pytest(setup, ["-c", os.devnull, "--rootdir=.", *arguments], tree / "clients/python/frameworks")


def run_snakemake(tree: Path, arguments: list[str]) -> Results:
    setup = f"""
        need_virtualenv snakemake python3 "$scripts_lib/../../clients/snakemake/requirements-check.txt"
        {install_packages("../python .")}
    """
    return run_pytest(setup, ["-n", "3", "--dist", "worksteal", *arguments], tree / "clients/snakemake")


def install_packages(directories: str, target: str = "$work/packages") -> str:
    return f"""
        pip install --quiet --no-index --no-deps --no-build-isolation --target "{target}" {directories}
        export PYTHONPATH={target}:${{PWD%/clients/*}}/scripts/lib
    """


def run_pytest(setup: str, arguments: list[str], directory: Path) -> Results:
    """`setup` is shell code, which can use scripts/lib/toolchains and the temporary directory `$work`."""
    with tempfile.TemporaryDirectory() as work:
        script = f'. "$0"\n{setup}\npython -m pytest --junitxml "$work/report.xml" --basetemp "$work/t" --tb=short "$@"'
        process = run(["bash", "-ec", script, str(ROOT / "scripts/lib/toolchains"), *arguments], directory, work=work)
        return with_runner_result(read_junit(Path(work, "report.xml")), process)


def run_typescript(tree: Path, arguments: list[str]) -> Results:
    package = tree / "clients/typescript"
    build = run(["node", "build.js"], package)
    if build.returncode:
        return {"build": build.stdout}

    files = arguments or sorted(map(str, package.glob("test/*.test.js")))
    report = tree / "typescript.xml"
    options = ["--test-reporter=junit", f"--test-reporter-destination={report}", "--test-concurrency=4"]
    options += ["--test-timeout=600000", "--require", str(Path(__file__).with_name("test-timeout.cjs"))]
    process = run(["node", "--test", *options, *files], package)
    return with_runner_result(read_junit(report), process)


def run_go(tree: Path, arguments: list[str]) -> Results:
    results: Results = {}
    # A panic ends all tests of its package, so those without a result get another process.
    while True:
        options = ["-json", "-count=1", "-parallel=12", f"-skip=^({'|'.join(results)})$"]
        process = run(["go", "test", *options, *arguments, "./..."], tree / "clients/go")
        finished = read_go_events(process.stdout)
        results.update(finished)
        if not any("\npanic: " in (failure or "") for failure in finished.values()):
            break

    if re.search(r'\[(build|setup) failed\]|"Output":"(panic|fatal error): ', process.stdout):
        results["runner"] = process.stdout
    return {**with_runner_result(results, process), "quick-start": run_go_quick_start(tree)}


def read_go_events(output: str) -> Results:
    """Returns the top-level tests that have ended. A subtest's output belongs to its parent."""
    events = [json.loads(line) for line in output.splitlines() if line.startswith("{")]
    outputs: dict[str, str] = defaultdict(str)
    actions = {}
    for event in events:
        if name := event.get("Test"):
            outputs[name.split("/")[0]] += event.get("Output", "")
            if "/" not in name and event["Action"] in ("pass", "fail", "skip"):
                actions[name] = event["Action"]
    return {name: None if action == "pass" else outputs[name] for name, action in actions.items()}


def run_go_quick_start(tree: Path) -> str | None:
    program = tree / "quick_start.go"
    program.write_text(code_blocks((tree / "docs/clients/go.md").read_text(), "go")[0])
    with Cluster(tree / "go-node", 1) as cluster:
        process = run(["go", "run", str(program)], tree / "clients/go", RAFTQ_SERVER=cluster.servers)
    return None if process.returncode == 0 and "Hello, Go <nil>" in process.stdout.splitlines() else process.stdout


SUITES: dict[str, Callable[[Path, list[str]], Results]] = {
    "examples": run_examples,
    "python": run_python,
    "frameworks": run_frameworks,
    "snakemake": run_snakemake,
    "typescript": run_typescript,
    "go": run_go,
}


def run(command: list[str], directory: Path, **variables: str) -> subprocess.CompletedProcess[str]:
    environment = {**clean_environment(), "RAFTQ_BIN": str(binary()), "GOWORK": "off", **variables}
    environment.update({name: os.environ[name] for name in ("RAFTQ_CACHE", "RAFTQ_INSTALL") if name in os.environ})
    for name in ("PYTHONPATH", "PYTHONDONTWRITEBYTECODE", "PYTEST_ADDOPTS"):
        environment.pop(name, None)

    return subprocess.run(
        command,
        cwd=directory,
        env=environment,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        errors="replace",
        timeout=SUITE_TIMEOUT_S,
    )


def read_junit(report: Path) -> Results:
    """A skipped test counts as failed, because pytest can skip a test whose import no longer works."""
    results: Results = {}
    if not report.exists():
        return results

    for case in ElementTree.parse(report).iter("testcase"):
        name = case.attrib["name"]
        problems = [f"{child.get('message')}\n{child.text}" for child in case if child.tag in ("failure", "error", "skipped")]
        # Tests in different files can have the same name.
        results[name] = "\n".join(problems) or results.get(name)
    return results


def with_runner_result(results: Results, process: subprocess.CompletedProcess[str]) -> Results:
    """Adds a failure if the test runner ran nothing, or failed for a reason other than a test."""
    has_failure = any(failure is not None for failure in results.values())
    if results and (process.returncode == 0 or (process.returncode == 1 and has_failure)):
        return results
    return {**results, "runner": f"exit code {process.returncode}\n{process.stdout}"}

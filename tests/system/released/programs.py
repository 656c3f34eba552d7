"""Runs the release's examples and the programs in its manual, mostly through the release's own test code."""

from __future__ import annotations

import os
import re
import subprocess
import tempfile
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from xml.etree import ElementTree

from local_cluster import ROOT, Cluster, binary, clean_environment
from tree import code_blocks

#: The failure of each program, or `None` if it passed.
Results = dict[str, str | None]

SUITE_TIMEOUT_S = 3600

GUIDES = (
    "getting-started guides/retries guides/schedules guides/limits-and-fairness guides/batches guides/workflows guides/production"
)
PYTHON_PAGES = "clients/python clients/python-workers clients/python-integrations clients/writing-a-worker guides/patterns"

GO_TEST_HEADER = """package manual
import ("context"; "testing"; "time"; "raftq.invalid/raftq"; "raftq.invalid/raftq/raftqtest")
"""


@dataclass(frozen=True)
class Suite:
    run: Callable[[Path], Results]
    #: The files with the programs and their expected results.
    sources: list[str]


def pages(language: str, names: str) -> list[str]:
    return [f"docs/{name}.md#{language}" for name in names.split()]


def run_examples(tree: Path) -> Results:
    """The check stops at the first example that fails, so it runs again without that one."""
    failure = failure_of(run(["examples/check"], tree))
    if failure and (example := re.search(r"the example (\S+) failed", failure)):
        (tree / "examples" / example[1] / "run").unlink()
        return {example[1]: failure, **run_examples(tree)}
    return {"check": failure}


def run_python(tree: Path) -> Results:
    tests = [
        "tests/test_guides.py",
        "tests/test_manual.py",
        "tests/test_generated.py::test_program_of_the_manual_runs",
        # This test checks the style of the manual instead of the product.
        "--deselect=tests/test_manual.py::test_programs_of_the_manual_pass_lints",
    ]
    return run_pytest("", tests, tree / "clients/python")


def run_python_testing(tree: Path) -> Results:
    project = tree / "python-testing"
    project.mkdir()
    blocks = code_blocks((tree / "docs/clients/testing.md").read_text(), "python")
    for name, block in zip(["tasks.py", "test_node.py", "test_inline.py"], blocks, strict=True):
        (project / name).write_text(block)
    return run_pytest("export PYTHONPATH=${PWD%/*}/clients/python/src", ["--continue-on-collection-errors"], project)


def run_frameworks(tree: Path) -> Results:
    # One of the tests expects the installed packages next to its directory.
    setup = """
        need_postgres
        need_modern_python
        need_virtualenv python-frameworks "$modern_python" "$scripts_lib/../../clients/python/frameworks/requirements.txt"
        pip install --quiet --no-index --no-deps --no-build-isolation --target ../packages ..
        export PYTHONPATH=${PWD%/*}/packages:${PWD%/clients/*}/scripts/lib
        cp ../../../docs/clients/{django,python-integrations}.md ..
    """
    tests = ["test_django_manual.py", "test_monitoring.py::test_example_in_the_manual_runs"]
    return run_pytest(setup, ["-c", os.devnull, "--rootdir=.", *tests], tree / "clients/python/frameworks")


def run_pytest(setup: str, arguments: list[str], directory: Path) -> Results:
    """`setup` is shell code, which can use scripts/lib/toolchains and the temporary directory `$work`."""
    with tempfile.TemporaryDirectory() as work:
        script = f'. "$0"\n{setup}\npython -m pytest --junitxml "$work/report.xml" --basetemp "$work/t" --tb=short "$@"'
        process = run(["bash", "-ec", script, str(ROOT / "scripts/lib/toolchains"), *arguments], directory, work=work)
        return with_runner_result(read_junit(Path(work, "report.xml")), process)


def run_typescript(tree: Path) -> Results:
    package = tree / "clients/typescript"
    if failure := failure_of(run(["node", "build.js"], package)):
        return {"build": failure}

    manual = "--test-name-pattern=^(run_quick_start|run_testing_example|run_real_node_example|generate_types)_"
    return {**run_node_tests(package, "guides"), **run_node_tests(package, "package", manual)}


def run_node_tests(package: Path, name: str, *selection: str) -> Results:
    report = package.parents[1] / f"typescript-{name}.xml"
    options = ["--test-reporter=junit", f"--test-reporter-destination={report}", "--test-timeout=600000"]
    file = f"test/{name}.test.js"
    process = run(["node", "--test", *options, *selection, file], package)

    # If nothing is selected, Node.js reports the file itself as a passed test.
    results = {test: failure for test, failure in read_junit(report).items() if test != file or failure}
    return with_runner_result(results, process)


def run_go(tree: Path) -> Results:
    return {"quick-start": run_go_quick_start(tree), "testing": run_go_tests(tree)}


def run_go_tests(tree: Path) -> str | None:
    package = tree / "clients/go/manual"
    package.mkdir()
    blocks = code_blocks((tree / "docs/clients/testing.md").read_text(), "go")
    (package / "manual_test.go").write_text(GO_TEST_HEADER + "".join(blocks))
    return failure_of(run(["go", "test", "-count=1", "."], package))


def run_go_quick_start(tree: Path) -> str | None:
    program = tree / "quick_start.go"
    program.write_text(code_blocks((tree / "docs/clients/go.md").read_text(), "go")[0])
    with Cluster(tree / "go-node", 1) as cluster:
        process = run(["go", "run", str(program)], tree / "clients/go", RAFTQ_SERVER=cluster.servers)
    return None if process.returncode == 0 and "Hello, Go <nil>" in process.stdout.splitlines() else process.stdout


SUITES = {
    "examples": Suite(run_examples, ["examples"]),
    "python": Suite(
        run_python,
        [
            "clients/python/tests/test_guides.py",
            "clients/python/tests/test_manual.py",
            "examples/orders",
            *pages("python", f"{GUIDES} {PYTHON_PAGES} clients/http"),
            *pages("console", "getting-started clients/python"),
        ],
    ),
    "python-testing": Suite(run_python_testing, pages("python", "clients/testing")),
    "frameworks": Suite(
        run_frameworks,
        [
            "clients/python/frameworks/test_django_manual.py",
            *pages("python", "clients/django clients/python-integrations"),
            *pages("console", "clients/django"),
        ],
    ),
    "typescript": Suite(
        run_typescript,
        [
            "clients/typescript/test/guides.test.js",
            *pages("ts", f"{GUIDES} about/migrating-from-bullmq"),
            *pages("ts", "clients/typescript clients/typescript-integrations clients/testing"),
        ],
    ),
    "go": Suite(run_go, pages("go", "clients/go clients/testing")),
}


def failure_of(process: subprocess.CompletedProcess[str]) -> str | None:
    return process.stdout if process.returncode else None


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

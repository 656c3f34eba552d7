"""Runs the console examples of a release's guides as scripts, with the released binary and with today's, and compares them.

The pages show a terminal, whose messages may be reworded, so the tests in tests/cluster/docs/ cannot tell whether a script still
works. Only the released binary knows what a pipe received. Every command must succeed, and where a page shows output, the
standard output must agree. Other commands, such as a list of running jobs, can depend on timing.
"""

from __future__ import annotations

import os
import re
import signal
import subprocess
import tempfile
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from pathlib import Path

from local_cluster import TEST_PROFILE, Cluster, binary, clean_environment, reserve_port
from programs import Results
from tree import RELEASED_PYTHON, code_blocks
from walkthroughs import Walkthrough, list_walkthroughs

from output import compare_output

PAGE_TIMEOUT_S = 240
#: The pages mostly wait.
CONCURRENT_PAGES = 3

#: Programs that the pages assume. No test may send mail.
PROGRAMS = {"raftq-python": 'exec python3 -m raftq "$@"', "mail": "cat >/dev/null"}


@dataclass(frozen=True)
class Example:
    #: The page and the line in the release.
    location: str
    command: str
    shows_output: bool


@dataclass(frozen=True)
class Transcript:
    #: The standard output of each command, up to the first one that failed.
    outputs: list[str]
    errors: str


def run_commands(tree: Path, released_binary: Path, pages: list[str]) -> Results:
    """Runs all pages if `pages` is empty."""
    walkthroughs = [entry for entry in list_walkthroughs(tree) if not pages or set(pages) & set(entry.pages)]
    with ThreadPoolExecutor(CONCURRENT_PAGES) as pool:
        parts = pool.map(lambda walkthrough: compare_runs(tree, walkthrough, released_binary), walkthroughs)
        return {name: failure for part in parts for name, failure in part.items()}


def compare_runs(tree: Path, walkthrough: Walkthrough, released_binary: Path) -> Results:
    examples = [example for page in walkthrough.pages for example in read_examples(tree, page)]
    examples = [example for example in examples if walkthrough.adapt(example.command)]
    released = run_script(tree, walkthrough, examples, released_binary)
    current = run_script(tree, walkthrough, examples, binary())

    results: Results = {}
    for example, expected, actual in zip(examples, released.outputs, current.outputs, strict=False):
        results[example.location] = compare_output(example.command, expected, actual) if example.shows_output else None

    # This result has the name of the page, so that an exception for a command cannot hide the commands after it.
    for version, transcript in (("today's", current), ("the released", released)):
        if remaining := examples[len(transcript.outputs) :]:
            failure = f"`{remaining[0].command}` failed or timed out with {version} binary"
            results[walkthrough.pages[0]] = f"{failure}:\n{transcript.errors}"
    return results


def read_examples(tree: Path, page: str) -> list[Example]:
    text = (tree / page).read_text()
    examples = []
    for block in re.finditer(r"```console\n(.*?)```", text, re.DOTALL):
        for match in re.finditer(r"^\$ ((?:.*\\\n)*.*)\n([^$])?", block[1], re.MULTILINE):
            line = text.count("\n", 0, block.start(1) + match.start()) + 1
            examples.append(Example(f"{page}:{line}", match[1], shows_output=bool(match[2])))
    return examples


def run_script(tree: Path, walkthrough: Walkthrough, examples: list[Example], program: Path) -> Transcript:
    script = f"set -e\n{walkthrough.setup}\n"
    for number, example in enumerate(examples):
        # `set -e` alone would ignore a failure on the left of `&&`. Without the `:`, dash loses a subshell's redirection.
        script += f'{{ :\n{walkthrough.adapt(example.command)}\n}} >"$HOME/{number}.out" || exit\n: >"$HOME/{number}.ok"\n'

    with ExitStack() as stack:
        home = Path(stack.enter_context(tempfile.TemporaryDirectory(ignore_cleanup_errors=True)))
        environment = prepare_home(home, tree, walkthrough, program)
        addresses = {}
        if walkthrough.starts_nodes:
            for port in (7401, 7402, 7403, 7501, 7502, 7503):
                addresses[port] = f"127.0.0.1:{stack.enter_context(reserve_port('127.0.0.1')).getsockname()[1]}"
        else:
            settings = f"[pool]\nsize = 2\n{TEST_PROFILE}"
            cluster = stack.enter_context(Cluster(home / "cluster", 1, settings=settings, program=program, variables=environment))
            addresses = dict.fromkeys((7401, 7402, 7403), cluster.servers)

        script = re.sub(r"127\.0\.0\.1:(7[45]0\d)", lambda match: addresses[int(match[1])], script)
        run_shell(script, home, {**environment, "RAFTQ_SERVER": addresses[7401]})

        outputs = [(home / f"{number}.out").read_text() for number in range(len(list(home.glob("*.ok"))))]
        return Transcript([output.replace(str(home), "~") for output in outputs], (home / "errors").read_text())


def prepare_home(home: Path, tree: Path, walkthrough: Walkthrough, program: Path) -> dict[str, str]:
    """Installs what a reader has, and returns the reader's environment."""
    (home / "bin").mkdir()
    (home / "bin/raftq").symlink_to(program)
    for name, command in PROGRAMS.items():
        (home / "bin" / name).write_text(f"#!/bin/sh\n{command}\n")
        (home / "bin" / name).chmod(0o755)

    (home / "work").mkdir()
    if walkthrough.module:
        (home / "work" / walkthrough.module).write_text(code_blocks((tree / walkthrough.pages[0]).read_text(), "python")[0])

    modules = [tree / ("clients/python/src" if program == binary() else RELEASED_PYTHON), tree / "examples/orders"]
    return {
        **clean_environment(),
        "HOME": str(home),
        "XDG_CONFIG_HOME": f"{home}/.config",
        "PATH": f"{home}/bin:{os.environ['PATH']}",
        "PYTHONPATH": ":".join(map(str, modules)),
        "LC_ALL": "C",
    }


def run_shell(script: str, home: Path, environment: dict[str, str]) -> None:
    with (home / "errors").open("w") as errors:
        shell = subprocess.Popen(
            ["sh", "-c", script],
            cwd=home / "work",
            env=environment,
            stdin=subprocess.DEVNULL,
            stdout=errors,
            stderr=errors,
            start_new_session=True,
        )
    with suppress(subprocess.TimeoutExpired):
        shell.wait(PAGE_TIMEOUT_S)

    # The process group includes the shell's background jobs, but not the nodes that a failed tutorial leaves behind.
    with suppress(ProcessLookupError):
        os.killpg(shell.pid, signal.SIGKILL)
    shell.wait()
    for pid_file in home.glob("work/*/*/*.pid"):
        with suppress(ProcessLookupError):
            os.kill(int(pid_file.read_text()), signal.SIGKILL)

"""The names of functions in scripts, notebooks and shells, and the error when no worker can import a function."""

from __future__ import annotations

import os
import pathlib
import subprocess
import sys

import pytest
from package import PACKAGE

PROGRAM = """
import raftq
client = raftq.Client("127.0.0.1:1")

@client.task
def send(): ...

try:
    with client.testing(run=False) as jobs:
        send.delay()
    print(jobs[0].fields["args"]["function"])
except ValueError as error:
    print(error)
"""
HEAD = """
import raftq
client = raftq.Client("127.0.0.1:1")
"""
MODULES = {
    "inside.py": f"{HEAD}class Mail:\n    @client.task\n    def send(): ...",
    "behind.py": f"{HEAD}def timed(body): return lambda: body()\n@timed\n@client.task\ndef send(): ...",
    "shop/tasks.py": f"{HEAD}@client.task\ndef send(): ...",
}
MADE = PROGRAM.replace("@client.task\ndef send(): ...", 'exec("@client.task\\ndef send(): ...")')
NOTEBOOK = f"import sys; exec(compile({PROGRAM!r}, '/tmp/ipykernel_1/2.py', 'exec'))"
# Mimics `manage.py shell`.
SHELL = f"import code; exec({PROGRAM!r}, {{}})"
SHELL_COMMAND = f"import code; exec({PROGRAM!r}, vars(code))"


@pytest.mark.parametrize(
    ("arguments", "said"),
    [
        (["app.py"], "app:send"),
        (["-m", "app"], "app:send"),
        (["-m", "shop.app"], "shop.app:send"),
        (["-m", "cProfile", "-o", "profile", "app.py"], "app:send"),
        (["-c", "import made"], "made:send"),
        (["shop/app.py"], 'start app.py in its own directory, or name the task, @client.task("send")'),
        (["-c", NOTEBOOK], "write it into a file such as tasks.py, and import that here and in the worker"),
        (["-c", SHELL], "write it into a file such as tasks.py"),
        (["-c", SHELL_COMMAND], "write it into a file such as tasks.py"),
    ],
)
def test_function_name_is_importable_or_rejected(tmp_path: pathlib.Path, arguments: list[str], said: str) -> None:
    (tmp_path / "shop").mkdir()
    for name, text in {"app.py": PROGRAM, "shop/app.py": PROGRAM, "made.py": MADE}.items():
        (tmp_path / name).write_text(text)
    environment = {**os.environ, "PYTHONPATH": str(PACKAGE / "src")}

    output = subprocess.run(
        [sys.executable, *arguments], cwd=tmp_path, env=environment, capture_output=True, text=True, check=True
    ).stdout

    assert output.endswith(f"{said}\n") or (said in output and "no worker can import send" in output)


@pytest.mark.parametrize(
    ("given", "name"), [("inside", "inside:Mail.send"), ("behind", "behind:send"), ("shop", "shop.tasks:send")]
)
def test_worker_finds_functions_wherever_they_are(tmp_path: pathlib.Path, given: str, name: str) -> None:
    (tmp_path / "shop").mkdir()
    for file, text in MODULES.items():
        (tmp_path / file).write_text(text)
    program = f"from raftq.functions.loader import load; print(*load([{given!r}]).functions.kinds)"
    environment = {**os.environ, "PYTHONPATH": str(PACKAGE / "src")}

    output = subprocess.run(
        [sys.executable, "-c", program], cwd=tmp_path, env=environment, capture_output=True, text=True, check=True
    ).stdout

    assert output == f"python python:{name}\n"


@pytest.mark.parametrize("given", [["app"], ["app", "app.top"]])
def test_worker_finds_functions_at_any_depth_of_a_package(tmp_path: pathlib.Path, given: list[str]) -> None:
    send = "@client.task\ndef send(): ..."
    shared = f"from app import client\n{send}"
    files = {
        "__init__.py": HEAD,
        "top.py": shared,
        "jobs/__init__.py": "",
        "jobs/mail.py": shared,
        "jobs/without_init/sms.py": shared,
        "jobs/broken.py": f"import absent\n{shared}",
        "jobs/foreign.py": f"{HEAD}{send}",
        "jobs/script.py": "print('this must not run')",
        "tests/helpers.py": shared,
    }
    for name, text in files.items():
        file = tmp_path / "app" / name
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)

    program = f"from raftq.functions.loader import load; print(*load({given!r}).functions.kinds)"
    environment = {**os.environ, "PYTHONPATH": str(PACKAGE / "src")}
    process = subprocess.run(
        [sys.executable, "-c", program], cwd=tmp_path, env=environment, capture_output=True, text=True, check=True
    )

    assert process.stdout == "python python:app.jobs.mail:send python:app.jobs.without_init.sms:send python:app.top:send\n"
    assert "cannot import app.jobs.broken" in process.stderr
    assert "use another client" in process.stderr

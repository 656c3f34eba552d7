"""The blocking methods are generated from the async methods."""

from __future__ import annotations

import pathlib
import shutil
import subprocess
import sys

from conftest import PACKAGE
from local_cluster import ROOT

NEW_METHOD = """
    async def first_line(self) -> str:
        async for line in self.follow():
            return line
        return await self._client.call(endpoints.why(self.id))
"""
BLOCKING_METHOD = """
    def first_line(self) -> str:
        for line in self.follow():
            return line
        return self.client.call(endpoints.why(self.id))
"""


def generate(*arguments: str) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, str(ROOT / "scripts/dev/generate-python"), *arguments]
    return subprocess.run(command, capture_output=True, text=True, check=False)


def test_generated_methods_are_current() -> None:
    checked = generate("--check")
    assert checked.returncode == 0, checked.stderr


def test_new_async_method_fails_check_until_generated(tmp_path: pathlib.Path) -> None:
    for name in ("aio.py", "client.py", "_blocking_job.py", "group.py"):
        shutil.copy(PACKAGE / "src/raftq" / name, tmp_path)
    with (tmp_path / "aio.py").open("a") as source:
        source.write(NEW_METHOD)

    stale = generate("--package", str(tmp_path), "--check")
    assert stale.returncode == 1
    assert "run scripts/dev/generate-python" in stale.stderr

    assert generate("--package", str(tmp_path)).returncode == 0
    assert BLOCKING_METHOD in (tmp_path / "_blocking_job.py").read_text()
    assert generate("--package", str(tmp_path), "--check").returncode == 0

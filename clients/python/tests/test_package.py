"""Installs the built package and runs the example in its README."""

from __future__ import annotations

import os
import pathlib
import re
import sys

import pytest
from local_cluster import Cluster
from package import PACKAGE, install, run


@pytest.mark.parametrize("kind", ["wheel", "sdist"])
def test_readme_runs_as_typed(cluster: Cluster, tmp_path: pathlib.Path, kind: str) -> None:
    site = install(kind, tmp_path)
    page = (PACKAGE / "README.md").read_text()
    assert sorted(path.name for path in site.glob("*.dist-info/licenses/*")) == ["LICENSE-APACHE", "LICENSE-MIT"]
    assert "](." not in page, "a package index cannot resolve relative links"

    (module,) = re.findall(r"```python\n(.*?)```", page, re.DOTALL)
    (console,) = re.findall(r"```console\n(\$ raftq-python.*?)```", page, re.DOTALL)
    (tmp_path / "tasks.py").write_text(module.replace("127.0.0.1:7401,127.0.0.1:7402,127.0.0.1:7403", cluster.servers))
    (site / "bin/python3").symlink_to(sys.executable)

    lines = console.splitlines(keepends=True)
    commands = [line[2:] for line in lines if line.startswith("$ ")]
    environment = {**os.environ, "PATH": f"{site}/bin:{os.environ['PATH']}", "PYTHONPATH": str(site)}
    printed = run("sh", "-c", "".join([*commands, "wait\n"]), cwd=tmp_path, env=environment)
    assert printed == "".join(line for line in lines if not line.startswith("$ "))

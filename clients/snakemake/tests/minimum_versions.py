"""Fails unless each dependency is installed in the oldest version that the plugin allows. `check --minimum` runs this script."""

from importlib.metadata import requires, version

from packaging.requirements import Requirement
from packaging.version import Version

for requirement in map(Requirement, requires("snakemake-executor-plugin-raftq")):
    (minimum,) = [bound.version for bound in requirement.specifier if bound.operator == ">="]
    installed = version(requirement.name)
    assert Version(installed) == Version(minimum), f"cannot test {requirement}: the installed version is {installed}"

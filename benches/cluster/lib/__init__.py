"""Shared code for the benchmarks in the parent directory."""

import pathlib
import sys

# The benchmarks share local_cluster.py with the test suites.
sys.path.append(str(pathlib.Path(__file__).resolve().parents[3] / "scripts/lib"))

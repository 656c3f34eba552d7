"""Shared code for the Python benchmarks in the parent directory. The shell benchmarks use the file `measure` instead."""

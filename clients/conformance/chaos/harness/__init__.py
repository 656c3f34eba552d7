"""Runs the whole product, injects faults, and records what its users see."""

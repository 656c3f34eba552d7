"""Selects the workers that run a scenario. A scenario without a marker runs for the client libraries."""

import pytest

every_worker = pytest.mark.also("worker", "python-process")
#: For scenarios that need more than a command can do, such as snoozing or finishing during a shutdown.
function_workers = pytest.mark.also("python-process")
#: For scenarios about requests, which `raftq-python worker` sends with the same code as the Python library.
command_worker = pytest.mark.also("worker")

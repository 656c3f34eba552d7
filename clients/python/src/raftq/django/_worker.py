"""The module that `manage.py raftq_worker` tells each worker process to import."""

from ._startup import start_worker_process

start_worker_process()

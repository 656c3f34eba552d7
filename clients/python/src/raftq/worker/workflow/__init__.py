"""Durable steps, as docs/reference/workflows.md specifies them.

`methods` contains the methods of a task. `run` applies the rules to one run of a handler, and `scheduler` decides when the
concurrent steps of an asynchronous handler continue. Both are imported only when a job calls a step.
"""

"""Durable steps, as docs/reference/workflows.md specifies them.

    methods ──► blocking, awaiting ──► state ──► outbox ────► record
    (the API)   (wait for a turn)       │  ▲
                                        ▼  │
                                       suspender ───────────► replay, suspend

`receipt` has what those calls report about the handler, and `pending_work` tells whether the handler is idle. `_catch_up` finds
the step that receives the cause of a final run.
`rules` checks each call of a step, and `state` builds on it. These modules are imported only when a job uses steps.
"""

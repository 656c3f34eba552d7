"""Durable steps, as docs/reference/workflows.md specifies them.

    methods ──► blocking, awaiting ──► state ──► outbox ────► record
    (the API)   (wait for a turn)       │  ▲
                                        ▼  │
                                       suspender ───────────► replay, suspend

`receipt` has what those calls report about the handler, and `pending_work` tells whether the handler is idle.
`divergence` compares a replay with its history, and `undo` runs the undos after the replay of an undo run.
`rules` checks each call of a step, and `state` builds on it. These modules are imported only when a job uses steps.
"""

"""Combines concurrent `submit` calls into batches.

A client has at most one such request in flight. A call that finds none is sent immediately. Calls that
arrive during a request form the next batch, so batches grow with the load.

The callers that a batch has answered run before the next batch is formed. Callers in loops would otherwise form two groups that
take turns, and each call would wait for two requests.
"""

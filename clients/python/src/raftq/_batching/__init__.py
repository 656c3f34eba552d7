"""Combines concurrent `submit` calls into batches.

A client has at most one such request in flight. A call that finds none is sent immediately, so there is no timer. Calls that
arrive during a request form the next batch, so batches grow with the load.
"""

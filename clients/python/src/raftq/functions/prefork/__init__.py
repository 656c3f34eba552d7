"""Runs each function in a reusable child process, so that user code can neither block nor crash the lease renewals."""

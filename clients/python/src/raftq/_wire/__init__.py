"""Requests and responses as data. Nothing in this package performs I/O."""

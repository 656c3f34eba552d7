"""Converts typed values to and from JSON according to annotations. Only annotations, never the data, decide what is built."""

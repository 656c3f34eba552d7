"""Reads the repository's files."""

from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]


class SourceError(Exception):
    """The code or the binary does not have the form that the generator expects."""


def read(path: str | Path) -> str:
    """Reads a file, given its path relative to the repository root."""
    try:
        return (ROOT / path).read_text(encoding="utf-8")
    except OSError as error:
        raise SourceError(f"cannot read {path}: {error.strerror}") from error

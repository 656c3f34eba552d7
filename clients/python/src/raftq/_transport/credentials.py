"""Loads the API token that a client sends with each request."""

from __future__ import annotations

import codecs
import contextlib
import functools
import logging
import os
import pathlib
import re
import stat
import time
from collections.abc import Mapping

from .clock import now
from .tls import Path, file_version

log = logging.getLogger("raftq")

# The server diagnoses malformed tokens. This pattern only prevents header injection.
TOKEN = re.compile(r"[!-~]+")
# Workers run for months, so the expiry warning is repeated to keep it in the recent part of the log.
REMIND_S = 86_400.0


class Credentials:
    """The source of a client's token.

    The order of precedence is `token` or `token_file`, then `RAFTQ_TOKEN_FILE`, then `RAFTQ_TOKEN`, then `job_file`. A token file
    is reloaded when it changes, because a worker can outlive its token.
    """

    def __init__(self, token: str | None = None, token_file: Path | None = None, job_file: str | None = None) -> None:
        if token is not None and token_file is not None:
            raise ValueError("cannot use both token and token_file: pass either argument alone")

        file = (token_file or _file_from_environment(job_file)) if token is None else None
        # The process may change its working directory later.
        self._file = os.path.abspath(file) if file else None
        self._file_version = file_version(self._file)

        if file:
            self._token = _checked(_read(file), str(file))
        elif token is None:
            self._token = _checked(os.environ.get("RAFTQ_TOKEN", ""), "RAFTQ_TOKEN")
        else:
            self._token = _checked(token, "`token`")
        self._reminded_at: float | None = None

    @property
    def token(self) -> str | None:
        """The current token, or `None` if the client sends no token."""
        version = file_version(self._file)
        if self._file and version != self._file_version:
            # The file may be partially written. In that case its version will change again.
            with contextlib.suppress(ValueError):
                self._token = _checked(_read(self._file), self._file) or self._token
            self._file_version = version
        return self._token or None

    @property
    def headers(self) -> str:
        """The authentication headers. Forwarding is disabled, because the client follows redirects with its token."""
        token = self.token
        return f"authorization: Bearer {token}\r\nraftq-forward: 0\r\n" if token else ""

    def warn_of_expiry(self, headers: Mapping[str, str]) -> None:
        """Warns at most once a day if a response reports that the token expires soon."""
        expires_ms = headers.get("raftq-token-expires", "")
        if expires_ms.isdecimal() and (self._reminded_at is None or now() - self._reminded_at > REMIND_S):
            self._reminded_at = now()
            expiry_text = time.strftime("%Y-%m-%d %H:%M", time.localtime(int(expires_ms) / 1000))
            log.warning("this token expires on %s; ask an administrator to run `raftq token renew`", expiry_text)


def _file_from_environment(job_file: str | None) -> str | None:
    return os.environ.get("RAFTQ_TOKEN_FILE") or (None if os.environ.get("RAFTQ_TOKEN") else job_file)


def _checked(text: str, source: str) -> str:
    token = text.strip()
    if token and not TOKEN.fullmatch(token):
        # The message omits the text, which must not appear in logs.
        raise ValueError(f"invalid token in {source}: expected one word of printable ASCII; copy the token again")
    return token


def _is_world_readable(file: Path) -> bool:
    """Returns whether all users can read the file and traverse its parent directories."""
    if os.name == "nt":
        return False  # Windows uses access control lists, and reports every file as readable.
    with contextlib.suppress(OSError):
        path = pathlib.Path(os.path.realpath(file))
        is_readable = path.is_file() and bool(path.stat().st_mode & stat.S_IROTH)
        return is_readable and all(directory.stat().st_mode & stat.S_IXOTH for directory in path.parents)
    return False


@functools.cache
def _warn_once(file: str) -> None:
    """Warns once per file, because a program may create a client for each request."""
    log.warning("other users can read the token in %s; run chmod go-rwx %s", file, file)


def _read(file: Path) -> str:
    if _is_world_readable(file):
        _warn_once(os.path.abspath(file))

    try:
        content = pathlib.Path(file).read_bytes()
        # Windows programs add a byte order mark, and PowerShell writes UTF-16.
        is_utf16 = content.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE))
        return content.decode("utf-16" if is_utf16 else "utf-8-sig")
    except UnicodeDecodeError:
        raise ValueError(f"invalid token file {file}: expected UTF-8 text; save the token again") from None
    except OSError as error:
        raise ValueError(f"cannot read the token file {file}: {error.strerror}") from None

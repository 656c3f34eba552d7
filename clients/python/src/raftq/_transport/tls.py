"""Decides whether a client uses TLS, and which certificates it trusts."""

from __future__ import annotations

import contextlib
import os
import ssl
from collections.abc import Iterable
from typing import Union

#: A file system path.
Path = Union[str, "os.PathLike[str]"]

HTTP = "http://"
HTTPS = "https://"

# OpenSSL's certificate verification codes.
NOT_YET_VALID = 9
EXPIRED = 10
#: The issuer is unknown, or has the name of a trusted CA but a different key.
UNKNOWN_CA = frozenset({2, 7, 18, 19, 20, 21})
OTHER_HOST = frozenset({62, 64})

# OpenSSL's reasons for a peer that responds in plaintext or rejects the protocol version.
NO_TLS = frozenset({"WRONG_VERSION_NUMBER", "TLSV1_ALERT_PROTOCOL_VERSION", "UNSUPPORTED_PROTOCOL", "RECORD_LAYER_FAILURE"})


class UntrustedCertificate(ConnectionError):
    """A node's certificate failed verification, so the request was not sent."""


class SlowHandshake(ConnectionError):
    """A node accepted the connection, but did not complete the TLS handshake."""

    def __str__(self) -> str:
        return "the TLS connection timed out"


class TlsConfig:
    """The TLS settings, which apply to all nodes because the cluster reports member addresses without a scheme.

    TLS is enabled if a server has the `https://` scheme, or if a CA is set and no server has the `http://` scheme. Without a CA,
    the client uses the system's trust store. The CA file is read again when it changes.
    """

    def __init__(self, servers: Iterable[str], ca: Path | None) -> None:
        named = [server.strip() for server in servers]
        plain, secure = (any(server.startswith(scheme) for server in named) for scheme in (HTTP, HTTPS))
        if plain and secure:
            raise ValueError("cannot mix http:// and https:// servers: use the same scheme for every server")
        file = ca or os.environ.get("RAFTQ_CA")
        #: The CA file. The path is absolute, so that processes in other directories can use it.
        self.ca = os.path.abspath(file) if file and not plain else None
        self._ca_version = file_version(self.ca)
        self._context = _context(self.ca) if secure or self.ca else None

    @property
    def context(self) -> ssl.SSLContext | None:
        """The settings for a new connection, or `None` for plaintext."""
        version = file_version(self.ca)
        if version != self._ca_version:
            # The file may be missing or partially written. In that case its version will change again.
            with contextlib.suppress(ValueError):
                self._context = _context(self.ca)
            self._ca_version = version
        return self._context

    @property
    def has_cluster_ca(self) -> bool:
        """Whether the CA is the one that the nodes hold, according to a credentials directory. It then identifies the cluster."""
        directory, name = os.path.split(self.ca or "")
        return name == "ca.pem" and os.path.exists(os.path.join(directory, "ca-version"))

    @property
    def scheme(self) -> str:
        """The prefix for `host:port` that makes another client use the same protocol."""
        return HTTPS if self._context else ""


def file_version(file: str | None) -> tuple[int, int, int] | None:
    """Returns the file's inode, modification time and size."""
    try:
        status = os.stat(file) if file else None
    except OSError:
        return None
    return (status.st_ino, status.st_mtime_ns, status.st_size) if status else None


def _context(ca: str | None) -> ssl.SSLContext:
    # Unlike `create_default_context`, this applies the same certificate rules in all Python versions.
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    # A proxy in front of the nodes may not support TLS 1.3.
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    context.set_alpn_protocols(["http/1.1"])

    if ca is None:
        context.load_default_certs()
        return context

    # The file may contain an intermediate CA. Python 3.9 has no constant for this flag.
    context.verify_flags |= getattr(ssl, "VERIFY_X509_PARTIAL_CHAIN", 0x80000)
    try:
        context.load_verify_locations(ca)
    except ssl.SSLError:
        raise ValueError(f"invalid CA file {ca}: expected a PEM certificate; use the cluster's api-ca.pem") from None
    except OSError as error:
        raise ValueError(f"cannot read the CA file {ca}: {error.strerror}") from None
    return context


def explain_tls_error(error: OSError, host: str) -> OSError:
    """Replaces an OpenSSL error with an actionable message about `host`. Returns other errors unchanged."""
    if isinstance(error, ssl.SSLCertVerificationError):
        return UntrustedCertificate(_explain_certificate(error, host))
    if isinstance(error, ssl.SSLError) and error.reason in NO_TLS:
        return ConnectionError("it does not speak TLS 1.2; give that node a [tls] section, or ask without https:// and CA")
    return error


def _explain_certificate(error: ssl.SSLCertVerificationError, host: str) -> str:
    if error.verify_code in UNKNOWN_CA:
        return (
            "its certificate is not signed by any CA that is trusted here; "
            "use the cluster's api-ca.pem as `ca`, or name it in RAFTQ_CA"
        )
    if error.verify_code in OTHER_HOST:
        return f"its certificate is not for {host}; ask by a name that it has, or make one with --host {host}"
    if error.verify_code == EXPIRED:
        return "the node's certificate or its CA has expired; run `raftq certs renew`, or correct this machine's clock"
    if error.verify_code == NOT_YET_VALID:
        return "the node's certificate is not valid yet; check the clocks of this machine and the issuing machine"
    return f"cannot verify the node's certificate: {error.verify_message}"

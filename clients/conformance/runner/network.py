"""Hostnames, silent addresses and certificate chains, all on loopback."""

import select
import socket
import ssl
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from local_cluster import HOST

#: A connection on loopback that takes this long has been dropped by the kernel.
SILENCE_S = 0.1


def other_host(number: int) -> str:
    """Returns another loopback address that belongs to this run, like `HOST`."""
    _, second, rest = HOST.split(".", 2)
    return f"127.{int(second) - 64 * number & 255}.{rest}"


def build_resolver(directory: Path) -> Path:
    """Compiles the library that `Names` preloads."""
    library = directory / "names.so"
    source = Path(__file__).with_name("names.c")
    subprocess.run(["cc", "-Wall", "-Wextra", "-Werror", "-shared", "-fPIC", "-o", library, source, "-ldl"], check=True)
    return library


class Names:
    """Resolves the names that end in `.test` for drivers that have `environment`."""

    def __init__(self, resolver: Path, directory: Path) -> None:
        directory.mkdir()
        self._directory = directory
        self.environment = {"LD_PRELOAD": str(resolver), "CONFORMANCE_NAMES": str(directory), "GODEBUG": "netdns=cgo"}

    def define(self, name: str, *addresses: str) -> None:
        (self._directory / name).write_text("\n".join(addresses))

    def stall(self) -> None:
        """Makes all further lookups hang, as if the name server were down."""
        (self._directory / "stalled").touch()


@contextmanager
def silent_address(host: str, port: int) -> Iterator[None]:
    """Makes connections to an address hang, by filling the backlog of a listener that never accepts."""
    with ExitStack() as stack:
        stack.enter_context(socket.create_server((host, port), backlog=0))
        while True:
            filler = stack.enter_context(socket.socket())
            filler.setblocking(False)
            filler.connect_ex((host, port))
            if not select.select([], [filler], [], SILENCE_S)[1]:
                break
            assert filler.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR) == 0, "the kernel refuses instead of staying silent"
        yield


def certificate_chain(directory: Path, host: str, name_type: str = "IP") -> tuple[ssl.SSLContext, Path]:
    """Returns a server's settings with a certificate from an intermediate CA, and a file with only that CA."""

    def issue(name: str, issuer: str | None, *extensions: str) -> None:
        command = ["openssl", "req", "-x509", "-config", "/dev/null", "-subj", f"/CN={name}", "-days", "2", "-noenc"]
        command += ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-keyout", f"{name}.key", "-out", f"{name}.pem"]
        command += ["-CA", f"{issuer}.pem", "-CAkey", f"{issuer}.key"] if issuer else []
        identifiers = ["subjectKeyIdentifier=hash", *(["authorityKeyIdentifier=keyid"] if issuer else [])]
        command += [word for extension in (*extensions, *identifiers) for word in ("-addext", extension)]
        subprocess.run(command, cwd=directory, check=True)

    authority = ("basicConstraints=critical,CA:TRUE", "keyUsage=critical,keyCertSign")
    issue("root", None, *authority)
    issue("intermediate", "root", *authority)
    issue("node", "intermediate", "basicConstraints=critical,CA:FALSE", f"subjectAltName={name_type}:{host}")
    intermediate = directory / "intermediate.pem"
    chain = directory / "chain.pem"
    chain.write_text((directory / "node.pem").read_text() + intermediate.read_text())
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(chain, directory / "node.key")
    return context, intermediate

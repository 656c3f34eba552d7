"""Provides a tagged copy of the repository whose address and registries are all on loopback."""

import os
import pathlib
import ssl
import subprocess
import threading
from http.server import ThreadingHTTPServer

import pytest
from registries import HOST, Handler, Registries

ROOT = pathlib.Path(__file__).resolve().parents[3]
SETTINGS = {
    "RAFTQ_INSTALL": "no",
    "RAFTQ_OCI_REGISTRY": HOST,
    "RAFTQ_CRATES_WAIT": "0",
    "CARGO_REGISTRY_DEFAULT": "mock",
    "CARGO_REGISTRIES_MOCK_INDEX": f"sparse+http://{HOST}/index/",
    "CARGO_REGISTRIES_MOCK_TOKEN": "mock",
    "UV_PUBLISH_URL": f"http://{HOST}/pypi/",
    "UV_PUBLISH_CHECK_URL": f"http://{HOST}/simple/",
    "UV_PUBLISH_TOKEN": "mock",
    "GH_HOST": HOST,
    "GH_ENTERPRISE_TOKEN": "mock",
    "GH_NO_UPDATE_NOTIFIER": "1",
    "DO_NOT_TRACK": "1",
    "NPM_CONFIG_REGISTRY": f"http://{HOST}/npm/",
    "NPM_CONFIG_UPDATE_NOTIFIER": "false",
    "GOPROXY": "off",
    "GOPRIVATE": HOST,
    "GOFLAGS": "-modcacherw",
}


class Clone:
    """Runs commands without the user's environment or home directory, which can contain credentials."""

    url = f"https://{HOST}/Example/queue"

    def __init__(self, home):
        self.home = home
        self.root = home / "clone"
        self.root.mkdir()
        inherited = {name: os.environ[name] for name in ("PATH", "GOCACHE", "RAFTQ_CACHE")}
        self.environment = {**inherited, **SETTINGS, "HOME": str(home), "SSL_CERT_FILE": str(home / "cert.pem")}
        self.version = self.run(f". '{ROOT}/scripts/lib/toolchains' && workspace_field version").strip()

    def run(self, script, *, fails=False):
        command = ["bash", "-eo", "pipefail", "-c", script]
        result = subprocess.run(command, cwd=self.root, env=self.environment, capture_output=True, text=True, timeout=600)
        assert (result.returncode != 0) == fails, result.stdout + result.stderr
        return result.stderr if fails else result.stdout


@pytest.fixture(scope="session")
def clone(tmp_path_factory):
    with open("/proc/net/route") as routes:
        assert len(routes.readlines()) <= 1, "the tests must not have a network: run tests/system/release/check"
    clone = Clone(tmp_path_factory.mktemp("home"))
    clone.run(f"""
        (cd '{ROOT}' && git ls-files -z --cached --others --exclude-standard | tar --null -T - --ignore-failed-read -c) | tar -x
        echo //{HOST}/npm/:_authToken=mock >~/.npmrc
        git config --global user.name test
        git config --global user.email test@localhost
        git config --global core.compression 0
        git config --global gc.auto 0
        git config --global maintenance.auto false
        git config --global url.file://$HOME/origin.insteadOf {clone.url}
        git init && git add --all
        # The second address must replace every trace of the first.
        scripts/dev/set-repository https://{HOST}/Former/place
        scripts/dev/set-repository {clone.url}.git
        git commit --all --message Release && git tag --message Release v{clone.version}
        git clone --bare . ~/origin && git remote add origin {clone.url}
    """)
    return clone


@pytest.fixture(scope="session")
def servers(clone):
    clone.run(f"""openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=mock \
        -addext subjectAltName=IP:{HOST} -keyout ~/key.pem -out ~/cert.pem""")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(clone.home / "cert.pem", clone.home / "key.pem")

    # A Go module path cannot contain a port. The namespace has no other users of the standard ports.
    with ThreadingHTTPServer((HOST, 80), Handler) as plain, ThreadingHTTPServer((HOST, 443), Handler) as secure:
        secure.socket = context.wrap_socket(secure.socket, server_side=True)
        for server in (plain, secure):
            threading.Thread(target=server.serve_forever, daemon=True).start()

        yield

        for server in (plain, secure):
            server.shutdown()


@pytest.fixture
def registries(servers):
    Handler.registries = Registries()
    return Handler.registries


@pytest.fixture(scope="session")
def packages(clone):
    """Packs the real clients, and a placeholder for the binary of each architecture."""
    clone.run(f"""
        ln -s '{ROOT}/clients/typescript/node_modules' clients/typescript/
        RAFTQ_FOR_REGISTRIES=yes packaging/pack-clients ../packages
        rm clients/typescript/node_modules
        for machine in x86_64 aarch64; do
            pack="import platform, runpy; platform.machine = lambda: '$machine'"
            python -c "$pack; runpy.run_path('packaging/pack-server', run_name='__main__')" \
                --glibc 2.28 --all-architectures /bin/true ../packages
            tar -czf ../packages/raftq-{clone.version}-$machine-linux.tar.gz README.md
        done
    """)
    return clone.home / "packages"

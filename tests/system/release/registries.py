"""One mock server for the parts of PyPI, npm, crates.io, GitHub and an OCI registry that the publishing tools use."""

from __future__ import annotations

import email
import hashlib
import json
import math
import re
import threading
from collections.abc import Callable
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler
from typing import Any
from urllib.parse import parse_qsl, unquote, urlsplit

HOST = "127.0.0.1"
RELEASES = "/api/v3/repos/Example/queue/releases"


@dataclass
class Request:
    body: bytes
    content_type: str
    query: dict[str, str]


@dataclass
class Response:
    body: Any = b""
    status: int = 200
    headers: dict[str, str] = field(default_factory=dict)


class Rejected(Exception):
    """Ends a request with the status in its argument."""


ROUTES: list[tuple[str, Callable[..., Response]]] = []


def route(pattern: str) -> Callable[[Callable[..., Response]], None]:
    return lambda handler: ROUTES.append((pattern, handler))


def sha256(contents: bytes) -> str:
    return hashlib.sha256(contents).hexdigest()


class Registries:
    """A handler that raises KeyError responds with 404."""

    def __init__(self) -> None:
        self.lock = threading.Lock()
        #: The published files, in the order of their arrival.
        self.files: dict[str, bytes] = {}
        self.metadata: dict[str, Any] = {}
        self.blobs: dict[str, bytes] = {}
        #: How many more uploads succeed, and how many more after each rejection.
        self.allowance = math.inf
        self.refill = 0

    def respond(self, line: str, request: Request) -> Response:
        for pattern, handler in ROUTES:
            if match := re.fullmatch(pattern, line):
                try:
                    return handler(self, request, *match.groups())
                except KeyError:
                    break
                except Rejected as rejection:
                    return Response({}, rejection.args[0])
        return Response({}, 404)

    def accept(self, name: str, contents: bytes) -> None:
        if name in self.files:
            raise Rejected(409)
        if self.allowance == 0:
            self.allowance = self.refill
            raise Rejected(429 if self.refill else 403)
        self.allowance -= 1
        self.files[name] = contents

    @route("GET /files/(.+)")
    def download(self, _: Request, name: str) -> Response:
        return Response(self.files[name])

    @route("POST /pypi/")
    def upload_wheel(self, request: Request) -> Response:
        form = email.message_from_bytes(f"Content-Type: {request.content_type}\r\n\r\n".encode() + request.body)
        [wheel] = [part for part in form.walk() if part.get_filename()]
        self.accept(wheel.get_filename(), wheel.get_payload(decode=True))
        return Response()

    @route("GET /simple/.+")
    def list_wheels(self, _: Request) -> Response:
        links = [f'<a href="/files/{name}#sha256={sha256(wheel)}">{name}</a>' for name, wheel in self.files.items()]
        return Response("".join(links).encode(), headers={"Content-Type": "text/html"})

    @route("PUT /npm/(.+)")
    def upload_npm_package(self, request: Request, name: str) -> Response:
        self.accept(name, request.body)
        return Response({})

    @route("GET /npm/(.+)")
    def show_npm_package(self, _: Request, name: str) -> Response:
        return Response(self.files[name])

    @route("GET /index/config.json")
    def show_crate_index(self, _: Request) -> Response:
        return Response({"dl": f"http://{HOST}/files/{{crate}}", "api": f"http://{HOST}"})

    @route("GET /index/../../(.+)")
    def show_crate(self, _: Request, name: str) -> Response:
        return Response({**self.metadata[name], "deps": [], "cksum": sha256(self.files[name])})

    @route("PUT /api/v1/crates/new")
    def upload_crate(self, request: Request) -> Response:
        # The metadata and the archive each follow their length.
        end = 4 + int.from_bytes(request.body[:4], "little")
        crate = json.loads(request.body[4:end])
        if any(dependency["name"] not in self.files for dependency in crate["deps"]):
            raise Rejected(400)
        self.accept(crate["name"], request.body[end + 4 :])
        self.metadata[crate["name"]] = crate
        return Response({})

    @route("POST /api/graphql")
    def find_tag_or_draft(self, request: Request) -> Response:
        if b"ref(" in request.body:
            return Response({"data": {"repository": {"ref": {"id": "tag"}}}})
        release = self.metadata.get("release")
        return Response({"data": {"repository": {"release": release and {"databaseId": 1, "isDraft": release["draft"]}}}})

    @route(f"POST {RELEASES}")
    def create_release(self, request: Request) -> Response:
        if "release" in self.metadata:
            raise Rejected(422)
        url = f"https://{HOST}{RELEASES}/1"
        self.metadata["release"] = {**json.loads(request.body), "id": 1, "url": url, "upload_url": f"{url}/assets"}
        return Response(self.metadata["release"], 201)

    @route(f"(?:GET|PATCH) {RELEASES}/(1|tags/.+)")
    def show_or_edit_release(self, request: Request, key: str) -> Response:
        release = self.metadata["release"]
        if release["draft"] and key != "1":
            raise Rejected(404)
        release.update(json.loads(request.body or "{}"))
        return Response({**release, "assets": [{"name": name, "url": f"https://{HOST}/files/{name}"} for name in self.files]})

    @route(f"POST {RELEASES}/1/assets")
    def upload_asset(self, request: Request) -> Response:
        # A repository can make its published releases immutable.
        if not self.metadata["release"]["draft"]:
            raise Rejected(422)
        self.accept(request.query["name"], request.body)
        return Response({}, 201)

    @route("DELETE /files/(.+)")
    def delete_asset(self, _: Request, name: str) -> Response:
        del self.files[name]
        return Response(status=204)

    @route("GET /Example/queue.*")
    def locate_go_module(self, _: Request) -> Response:
        return Response(f'<meta name="go-import" content="{HOST}/Example/queue git https://{HOST}/Example/queue">'.encode())

    @route("GET /v2/")
    def show_oci_support(self, _: Request) -> Response:
        return Response({})

    @route("POST /v2/.+/blobs/uploads/")
    def start_blob(self, _: Request) -> Response:
        upload = str(len(self.blobs))
        self.blobs[upload] = b""
        return Response(status=202, headers={"Location": f"/uploads/{upload}"})

    @route("(PATCH|PUT) /uploads/(.+)")
    def upload_blob(self, request: Request, method: str, upload: str) -> Response:
        self.blobs[upload] += request.body
        self.blobs[f"sha256:{sha256(self.blobs[upload])}"] = self.blobs[upload]
        return Response(status=201 if method == "PUT" else 202, headers={"Location": f"/uploads/{upload}"})

    @route("PUT /v2/(.+)/manifests/(.+)")
    def upload_manifest(self, request: Request, name: str, reference: str) -> Response:
        digest = f"sha256:{sha256(request.body)}"
        if reference != digest:
            self.accept(f"{name}:{reference}", request.body)
        self.blobs[digest] = request.body
        self.metadata[digest] = request.content_type
        return Response(status=201, headers={"Docker-Content-Digest": digest})

    @route("(?:GET|HEAD) /v2/(.+)/(?:manifests|blobs)/(.+)")
    def show_oci_object(self, _: Request, name: str, reference: str) -> Response:
        contents = self.blobs.get(reference) or self.files[f"{name}:{reference}"]
        digest = f"sha256:{sha256(contents)}"
        content_type = self.metadata.get(digest, "application/octet-stream")
        return Response(contents, headers={"Content-Type": content_type, "Docker-Content-Digest": digest})


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    registries = Registries()

    def respond(self) -> None:
        url = urlsplit(self.path)
        request = Request(self.read_body(), self.headers.get("Content-Type", ""), dict(parse_qsl(url.query)))
        with self.registries.lock:
            response = self.registries.respond(f"{self.command} {unquote(url.path)}", request)

        body = response.body if isinstance(response.body, bytes) else json.dumps(response.body).encode()
        self.send_response(response.status)
        for name, value in {"Content-Type": "application/json", "Content-Length": str(len(body)), **response.headers}.items():
            self.send_header(name, value)
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(body)

    def read_body(self) -> bytes:
        if self.headers.get("Transfer-Encoding") != "chunked":
            return self.rfile.read(int(self.headers.get("Content-Length", 0)))
        body = b""
        while chunk := self.rfile.read(int(self.rfile.readline(), 16) + 2)[:-2]:
            body += chunk
        return body

    do_GET = do_HEAD = do_POST = do_PUT = do_PATCH = do_DELETE = respond

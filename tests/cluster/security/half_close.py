"""Sends a waiting claim over TLS, closes the sending side, and prints the response's status line.

Usage: half_close.py HOST:PORT CA_FILE
"""

import json
import socket
import ssl
import sys

address, ca_file = sys.argv[1:]
host, port = address.rsplit(":", 1)
body = json.dumps({"worker": {"id": "tester"}, "queues": ["empty"], "wait_ms": 60_000})
head = f"POST /v1/claim HTTP/1.1\r\nhost: {address}\r\ncontent-type: application/json\r\ncontent-length: {len(body)}"

context = ssl.create_default_context(cafile=ca_file)
with context.wrap_socket(socket.create_connection((host, int(port)), timeout=50), server_hostname=host) as stream:
    stream.sendall(f"{head}\r\n\r\n{body}".encode())
    # `SSLSocket.shutdown` would also stop decrypting the response.
    socket.socket.shutdown(stream, socket.SHUT_WR)
    print(stream.makefile().readline().strip())

"""Names this library's settings in the errors that they can fix. A node doesn't know which client it is advising."""

from __future__ import annotations

from ..errors import ApiError, TlsRequired, Unauthorized
from .nodes import NodeSelector


def with_advice(error: ApiError, nodes: NodeSelector) -> ApiError:
    """Returns an error that names the missing setting, or `error` itself if no setting is missing."""
    if isinstance(error, TlsRequired) and nodes.security.context is None:
        advice = "to trust the cluster's CA, set RAFTQ_CA to its certificate file, or pass `ca` to the client"
        return TlsRequired(f"{error.message}; {advice}", error.details)
    if isinstance(error, Unauthorized) and error.details.get("reason") == "no_token" and nodes.credentials.token is None:
        # The node's message is replaced, because its advice is for the CLI.
        advice = "set RAFTQ_TOKEN_FILE or RAFTQ_TOKEN, or pass `token_file` or `token` to the client"
        return Unauthorized(f"this cluster requires a token; {advice}", error.details)
    return error

"""The HTTP transport that the blocking and asyncio clients share: node selection, retries, TLS and credentials."""

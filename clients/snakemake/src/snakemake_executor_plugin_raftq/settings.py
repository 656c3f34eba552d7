"""The `--raftq-*` options."""

from dataclasses import dataclass, field
from typing import Optional

from snakemake_interface_executor_plugins.settings import ExecutorSettingsBase

# Snakemake inspects these annotations at run time, and understands `Optional[X]` but not `X | None`.
# ruff: noqa: UP045


@dataclass
class ExecutorSettings(ExecutorSettingsBase):
    server: Optional[str] = field(default=None, metadata={"help": "Comma-separated nodes. Defaults to RAFTQ_SERVER."})
    ca: Optional[str] = field(default=None, metadata={"help": "The CA of the nodes' certificates. Defaults to RAFTQ_CA."})
    token_file: Optional[str] = field(
        default=None, metadata={"help": "A file with the token. Defaults to RAFTQ_TOKEN_FILE, and then to RAFTQ_TOKEN."}
    )
    queue: str = field(default="default", metadata={"help": "The queue for rules without the resource raftq_queue."})
    timeout: int = field(default=120, metadata={"help": "How many seconds to retry a request while the cluster is unavailable."})
    env_inherit: bool = field(
        default=False, metadata={"help": "Pass all environment variables to the jobs. The cluster stores the values."}
    )

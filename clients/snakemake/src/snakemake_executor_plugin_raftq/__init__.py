"""Runs Snakemake jobs on a raftq cluster: `snakemake --executor raftq`.

Snakemake finds this package by its name, and reads the three names that the package exports.
"""

from snakemake_interface_executor_plugins.settings import CommonSettings

from .executor import Executor
from .settings import ExecutorSettings

__all__ = ["Executor", "ExecutorSettings", "common_settings"]

common_settings = CommonSettings(
    non_local_exec=True,
    implies_no_shared_fs=False,
    job_deploy_sources=False,
    # The variables go into the spec's `env`, so that their values don't appear in the command line.
    pass_envvar_declarations_to_cmd=False,
    auto_deploy_default_storage_provider=False,
)

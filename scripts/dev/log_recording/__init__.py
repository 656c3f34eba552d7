"""The node, workloads and fixture format of scripts/dev/record-logs."""

"""The workloads of scripts/dev/store-release."""

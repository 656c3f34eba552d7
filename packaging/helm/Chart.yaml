apiVersion: v2
name: raftq
description: A replicated job queue that survives the death of its own leader
type: application
version: 0.17.0
# The version of the program that the chart is made for.
appVersion: 0.17.0
kubeVersion: ">=1.25.0-0"

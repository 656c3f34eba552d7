# docs/operations/kubernetes.md shows how to use this chart.

# An image built from packaging/container/Dockerfile, in a registry that your cluster can access.
image:
  repository: ""
  tag: ""          # that of the chart's appVersion
  pullPolicy: IfNotPresent
  pullSecrets: []

# The number of nodes: 3 or 5. `founders` is the number of initial members, and must never change.
replicas: 3
founders: 3
# Whether new nodes initialize a cluster automatically. Set this to false to restore a backup.
initialize: true
# The IDs of replacement nodes, by pod number: { "1": 6 }
ids: {}

# Additional hostnames that clients use, such as the hostname of an ingress.
hosts: []
# The DNS domain of the Kubernetes cluster, as in raftq-api.NAMESPACE.svc.cluster.local.
clusterDomain: cluster.local
# The listen address of the nodes. An IPv6-only cluster requires "[::]".
listen: 0.0.0.0
# Disables the features of a new version, so that you can roll back: docs/operations/upgrades.md, "Pin the feature level"
# The lowest level is 16.
featureLevelMax: null
# An upgrade that restarts the nodes fails unless all of them are ready. true disables this check until you reset it.
# To skip the check only once, use `helm upgrade --no-hooks`.
skipUpgradeCheck: false

storage:
  size: 10Gi
  className: null      # the default one
# Whether the nodes must run on different machines: required or preferred
spread: preferred
# The time that a node has to stop. It must exceed the longest --grace of the jobs in its pool.
terminationGracePeriodSeconds: 60

# A node that exceeds its memory limit is killed, which can cause a failover. A CPU limit would delay heartbeats.
resources:
  requests: { cpu: 500m, memory: 1Gi }
  limits: { memory: 2Gi }

# The pods that run jobs. The image must contain raftq and the programs that your jobs use.
worker:
  replicas: 1
  image: ""            # that of the nodes
  queues: [default]
  # Concurrent jobs per pod. If a job exhausts the pod's memory, the kernel can kill all jobs in the pod.
  slots: 1
  args: []             # further flags of `raftq worker`
  scratch: 10Gi        # the size of /tmp, and the disk space that the worker offers to jobs
  # The time that a worker has to stop. It must exceed the longest --grace of its jobs.
  terminationGracePeriodSeconds: 60
  resources:
    requests: { cpu: "1", memory: 1Gi }
    limits: { memory: 1Gi }
  nodeSelector: {}
  tolerations: []

backup:
  enabled: true
  schedule: "7 * * * *"
  size: 10Gi
  className: null
  # A shell command that copies $RAFTQ_BACKUP out of the cluster
  then: ""
  # The limits default to the limits of the nodes, because verifying a backup loads all unfinished jobs.
  resources:
    requests: { cpu: 50m, memory: 128Mi }

# The jobs that create certificates and tokens, renew the certificates, and check the nodes before an upgrade.
setup:
  kubectlImage: registry.k8s.io/kubectl:v1.34.3
  resources:
    requests: { cpu: 10m, memory: 64Mi }
    limits: { memory: 256Mi }

# Allows only the nodes to connect to the peer port.
networkPolicy: true

# The user of all containers. null leaves the choice to the platform, as OpenShift requires.
user: 10001

# These apply to all pods except the workers, which use worker.nodeSelector and worker.tolerations.
nodeSelector: {}
tolerations: []

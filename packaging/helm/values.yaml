# docs/operations/kubernetes.md shows how to use this chart.

# An image built from packaging/container/Dockerfile, in a registry that your cluster can access.
image:
  repository: ""
  tag: ""          # that of the chart's appVersion
  pullPolicy: IfNotPresent
  pullSecrets: []

# The number of nodes: 3 or 5. `founders` is the number of initial members. Never raise it, and lower it only with `replicas`.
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

# To change the size later, see docs/operations/kubernetes.md, "Grow the disks".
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

# The default pool of workers: docs/operations/kubernetes-workers.md
worker:
  # 0 removes the pool. null starts one pod, and leaves the count to `kubectl scale`. `autoscaling` overrides both.
  replicas: null
  # Scales the pool with KEDA, from and to zero: { maxReplicas: 10, idleSeconds: 300, kinds: [] }
  autoscaling: null
  image: ""            # that of the nodes
  command: []          # runs instead of `raftq worker`
  queues: [default]
  # The pool's token is valid for its queues only. Its user defaults to `worker` or `pool-NAME`: { user: shop, roles: [work] }
  token: {}
  # Concurrent jobs per pod. If a job exhausts the pod's memory, the kernel can kill all jobs in the pod.
  slots: 1
  args: []             # further flags of `raftq worker`, or the arguments of `command`
  scratch: 10Gi        # the size of /tmp, and the disk space that the worker offers to jobs
  # The time that a worker has to stop. Commands have 15 seconds less to finish.
  terminationGracePeriodSeconds: 60
  resources:
    requests: { cpu: "1", memory: 1Gi }
    limits: { memory: 1Gi }
  nodeSelector: {}
  tolerations: []
  # Merged into the pool's pod template, whose container is named `worker`.
  podTemplate: {}

# More pools, by name. Each takes the settings of `worker`, with the defaults shown there, and requires `queues`.
pools: {}

# The relays that submit the jobs in your databases' outbox tables, by name: docs/operations/kubernetes.md, "Relays"
relays: {}
#  shop:
#    # Required: the secret with the database's URL, and the user and the queues of your application.
#    databaseSecret: { name: shop-database, key: url }
#    token: { user: shop }
#    queues: [default]
#    replicas: 1        # one is active, and the others stand by
#    resources:
#      requests: { cpu: 50m, memory: 64Mi }
#      limits: { memory: 256Mi }
#    # Merged into the relay's pod template, whose container is named `relay`.
#    podTemplate: {}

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
  # Merged into the backup's pod template, whose container is named `backup`.
  podTemplate: {}

# A PodMonitor and the alert rules, for the Prometheus Operator.
monitoring:
  enabled: false
  # The labels by which your Prometheus selects them: { release: prometheus }
  labels: {}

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

# These apply to all pods except the workers, whose pools have their own.
nodeSelector: {}
tolerations: []

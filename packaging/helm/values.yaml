# docs/kubernetes.md shows how to use this chart.

# An image that packaging/container/Dockerfile makes, in a registry that your cluster reaches.
image:
  repository: ""
  tag: ""          # that of the chart's appVersion
  pullPolicy: IfNotPresent
  pullSecrets: []

# Nodes of the queue: 3 or 5. `founders` of them form the cluster at first; never change that number later.
replicas: 3
founders: 3
# Whether new nodes form a cluster by themselves. false lets you restore a backup.
initialize: true
# Ids of nodes that replace lost ones, by the number of their pod: { "1": 6 }
ids: {}

# Further names under which clients reach the nodes, such as that of an ingress.
hosts: []
# The DNS domain of the Kubernetes cluster, as in raftq-api.NAMESPACE.svc.cluster.local.
clusterDomain: cluster.local
# Where the nodes listen. A cluster that has only IPv6 needs "[::]".
listen: 0.0.0.0
# Disables the features of a new version, so that you can roll back: docs/operations.md, "Pin the feature level"
featureLevelMax: null
# An upgrade that restarts the nodes fails unless all of them are ready. true disables this check until you reset it.
# To skip the check only once, use `helm upgrade --no-hooks`.
skipUpgradeCheck: false

storage:
  size: 10Gi
  className: null      # the default one
# How strictly the nodes stay on different machines: required or preferred
spread: preferred

# With too little memory a node is killed, and another one leads. A CPU limit would delay heartbeats.
resources:
  requests: { cpu: 500m, memory: 1Gi }
  limits: { memory: 2Gi }

# Pods that run jobs. Your commands need their programs: name an image that has these and raftq.
worker:
  replicas: 1
  image: ""            # that of the nodes
  queues: [default]
  # Jobs at once in a pod. If one takes more memory than the pod has, the kernel may kill all of them.
  slots: 1
  args: []             # further flags of `raftq worker`
  scratch: 10Gi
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
  # A shell line that copies $RAFTQ_BACKUP out of the cluster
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

# Lets only the nodes reach the port between nodes.
networkPolicy: true

# The user of all containers. null leaves the choice to the platform, as OpenShift wants it.
user: 10001

# These apply to all pods except the workers, which use worker.nodeSelector and worker.tolerations.
nodeSelector: {}
tolerations: []

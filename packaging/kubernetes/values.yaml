# See docs/kubernetes.md.

# Required: the image built by packaging/image.sh, with its tag.
image: ""
imagePullSecrets: []

# Three or more. Drain a node before you scale down.
replicas: 3
# The id of the first pod's node: 1001 in a cluster that was restored.
firstNode: 1

# `false` lets an upgrade restart nothing: you delete the pods yourself, one at a time.
restartPods: true
# Caps the feature level, so that an upgrade can be rolled back; 0 for no limit. See docs/upgrade.md.
levelMax: 0

tls:
  # A secret with tls.crt, tls.key and ca.crt: one node's certificate for all pods.
  secret: ""
  # `also` accepts plaintext clients too.
  clients: only
# Must be true as long as plaintext connections are accepted: every pod that reaches a node can then read and write.
insecure: false

# More top-level lines for the configuration of all nodes.
settings: ""

# Helm cannot change these later.
storage:
  class: ""
  size: 20Gi

# The etcd keys get a quarter of the memory limit as their first quota, up to 2 GiB. Later, use `balsa kv quota`.
resources:
  requests: {cpu: 500m, memory: 1Gi}
  limits: {memory: 2Gi}

# `false` lets pods share a machine where there are too few, as in a trial.
machineEach: true
nodeSelector: {}
tolerations: []

metrics:
  # The annotations prometheus.io/* on each pod.
  annotations: true
  # A PodMonitor for the Prometheus operator, and the labels that select it.
  podMonitor: false
  labels: {}
  # For the PodMonitor: a secret with `username` and `password` of a user who may describe the cluster.
  userSecret: ""

clusterDomain: cluster.local

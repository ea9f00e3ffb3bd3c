# See docs/kubernetes.md.

# Required: where the image that packaging/image.sh built is pulled from, with its tag.
image: ""
imagePullSecrets: []

# Three or more. Drain a node before you take it away.
replicas: 3
# The number of the first pod's node: 1001 in a cluster that was restored.
firstNode: 1

# `false` lets an upgrade restart nothing: you delete the pods yourself, one at a time.
restartPods: true

tls:
  # A secret with tls.crt, tls.key and ca.crt: one node's certificate for all pods.
  secret: ""
  # `also` lets clients come without TLS as well.
  clients: only
# Must be true as long as anybody may come without TLS: every pod that reaches a node can then read and write.
insecure: false

# More top-level lines for the configuration of all nodes.
settings: ""

# Kubernetes lets neither change later.
storage:
  class: ""
  size: 20Gi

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
  # A PodMonitor for the Prometheus operator, with the labels by which that selects it.
  podMonitor: false
  labels: {}
  # For the PodMonitor: a secret with `username` and `password` of a user who may describe the cluster.
  userSecret: ""

clusterDomain: cluster.local

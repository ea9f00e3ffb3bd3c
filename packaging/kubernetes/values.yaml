# See docs/kubernetes.md.

# Required: the image built by packaging/image.sh, with its tag.
image: ""
imagePullSecrets: []

# Three or more. Drain a node before you scale down.
replicas: 3
# The id of the first pod's node: 1001 if you copied restored directories into the volumes yourself.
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
# Must be true as long as plaintext connections are accepted, or clients do not log in: every pod that reaches a node can then read
# and write. Otherwise a new cluster starts with permissions on, and with the administrator `admin`.
insecure: false
# A secret with that administrator's first `password`. By default the chart generates one, in the secret RELEASE-admin.
adminSecret: ""
# For an existing cluster that served clients without a login: confirms that you have run `balsa rights on`.
permissionsOn: false

# Gives the nodes a token with which they can fetch the keys of service accounts. See docs/identity-providers.md.
serviceAccountToken: false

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

zones:
  # Gives each node its machine's topology.kubernetes.io/zone, so that replicas are spread over zones.
  enabled: false
  # Required before Kubernetes 1.35: an image with sh and kubectl, for an init container that reads that label.
  kubectlImage: ""
  # A pod waits unless the pods stay evenly spread over at least three zones.
  strict: false

# A service for each pod, for clients outside Kubernetes. %d stands for the pod's number.
external:
  # The name that nodes advertise, such as balsa-%d.example.org.
  host: ""
  # Recommended: only outside clients are given that name. Otherwise pods must reach it too.
  listener: false
  # Required for load balancers: the networks that may connect.
  sourceRanges: []
  # Uses node ports instead of load balancers: this one for the first pod, and so on.
  firstNodePort: 0
  # For each service; values may contain %d.
  annotations: {}

backup:
  # s3://bucket/path. Creates the CronJob.
  to: ""
  schedule: "17 * * * *"
  suspend: false
  # As `balsa backup --keep`, such as 30d. By default, all backups are kept.
  keep: ""
  # As `balsa backup --no-verify`: jobs do not read the whole backup back, and so do not notice damage.
  noVerify: false
  # With permissions on: a secret with `username` and `password` of a user who has `backup cluster`. By default, the chart's administrator.
  userSecret: ""

  # The rest applies to a restore too.
  # A secret with AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY.
  secret: ""
  # Without that secret, jobs use this service account's cloud role, and may contact the cloud's metadata address.
  serviceAccount: ""
  region: ""
  # For stores other than Amazon's: the URL, and a secret with ca.crt if the store has a private CA.
  endpoint: ""
  caSecret: ""
  # More variables, such as {BALSA_S3_STORAGE_CLASS: STANDARD_IA}.
  env: {}
  # By default, those of a node.
  resources: {}

archive:
  # A secret with the nodes' AWS_* variables. Setting it restarts them; then run `balsa archive enable`. See docs/archive.md.
  secret: ""

mirror:
  # A regular expression. Creates a Deployment that runs `balsa mirror run`. Clear it after the promotion.
  topics: ""
  # The source's servers, as host:port.
  from: ""
  # A secret with client.properties and any keystores. It is mounted at /etc/balsa/source.
  secret: ""
  # With permissions on: a secret with `username` and `password` of a user of this cluster. By default, the chart's administrator.
  userSecret: ""
  # More arguments, such as [--rate, 50MB].
  options: []
  resources: {requests: {cpu: 250m, memory: 256Mi}}

restore:
  # s3://bucket/path. A new release then runs a restore job, and no nodes.
  from: ""
  # More arguments for `balsa restore`, such as [--at, "2026-12-21 14:00"].
  options: []
  # The first pod's volume, which must fit one copy of all data. By default, storage.size.
  size: ""
  # The node id that the job prints, such as 1001. Starts the nodes. Keep it for as long as the volumes exist.
  node: 0

metrics:
  # The annotations prometheus.io/* on each pod.
  annotations: true
  # A PodMonitor for the Prometheus operator, and the labels that select it.
  podMonitor: false
  labels: {}
  # For the PodMonitor: a secret with `username` and `password` of a user who may describe the cluster.
  userSecret: ""

clusterDomain: cluster.local

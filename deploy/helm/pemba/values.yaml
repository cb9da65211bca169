# docs/operate/deployment.md explains how to install, scale and restore.

# As a subchart, it also accepts "enabled" for the parent's condition. It has no default, so that tags work.
# Of the global values, it uses global.imageRegistry and global.imagePullSecrets.

# Prefix for all resource names. Default: the release name, plus "-pemba" unless it already contains that.
fullnameOverride: ""
# DNS domain of the Kubernetes cluster.
clusterDomain: cluster.local

# Applied to all objects and pods, except the StatefulSets' volume claims, which are immutable.
commonLabels: {}
commonAnnotations: {}

image:
  # A published chart defaults to the image released with it. Otherwise, set the repository that you pushed the image to.
  repository: ""
  # Default: the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  # Names of image pull Secrets.
  pullSecrets: []

# Number of voters. Run "pemba cluster demote" before you lower it. With a database: number of nodes.
replicas: 3
# Number of nodes that serve reads and do not vote.
nonvoters: 0

# Stores tenants in PostgreSQL instead of Raft; see docs/operate/postgresql.md. The nodes then run as a
# Deployment without data volumes, and nonvoters, storage, backup and restore must keep their defaults.
database:
  # A Secret with the database URL under the key "url". It is mounted at /etc/pemba/database, so it can
  # also hold the files that the URL references, as in sslrootcert=/etc/pemba/database/ca.crt. Empty: Raft.
  existingSecret: ""
  # Tenants that every node loads before it is ready and never evicts, such as shop or shop-*.
  preloadTenants: []

tls:
  # A Secret with tls.crt, tls.key and ca.crt. Without it, cert-manager issues the certificate.
  existingSecret: ""
  # A cert-manager issuer that populates ca.crt, such as {name: internal, kind: ClusterIssuer}.
  # Anyone who can get a certificate for the nodes' name from this issuer can impersonate a node.
  # Default: a dedicated CA for this release.
  issuerRef: {}
  # Additional DNS names for the cert-manager certificate, such as a load balancer's.
  extraNames: []

keys:
  # A Secret with the keys.txt from "pemba key create". Default: NAME-keys.
  existingSecret: ""
  # Alternatively, the lines of that file, which contain only hashes. The chart then creates NAME-keys.
  lines: []

iam:
  # A Secret with the master.key from "pemba iam master-key". Setting it enables IAM.
  existingSecret: ""
  # Set during master key rotation, when the Secret also holds the previous key as old-master.key.
  hasOldMasterKey: false

backup:
  # s3://BUCKET/PREFIX, or /backups with existingClaim. Empty: no scheduled backups.
  to: ""
  # In hours or minutes.
  interval: 24h
  # The number of archives to keep.
  retentionCount: 7
  # age recipients (age1...) to encrypt backups for.
  encryptTo: []
  # A ReadWriteMany claim, mounted at /backups. Also used by restore.from.
  existingClaim: ""
  # A Secret with AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and optionally AWS_ENDPOINT_URL. Also used by restore.from.
  credentialsSecret: ""

restore:
  # An archive, /backups or s3://BUCKET/PREFIX. Nodes without data restore it instead of creating an empty cluster.
  from: ""
  # A Secret with the age identity.txt, for an encrypted archive.
  identitySecret: ""

# An OpenFGA store with a fixed ID for your applications' configuration. Nodes create it at startup if it does not exist.
store:
  # A ULID. Empty: no store.
  id: ""
  # A ConfigMap with a model or a self-contained store file, under the key "store". It is loaded if the store has no model yet.
  existingConfigMap: ""

# Each entry creates a Deployment that runs "pemba sync follow"; see docs/guides/sync.md. Its pods share
# the nodes' image, nodeSelector, tolerations, priorityClassName, podLabels and podSecurityContext.
syncs: {}
#  shop:
#    # The name from the sync file, as stored in the database. Default: the key above.
#    name: ""
#    # A Secret with the database URL under the key "url". It is mounted at /etc/pemba/database, so it can
#    # also hold the files that the URL references, as in sslrootcert=/etc/pemba/database/ca.crt. Required.
#    databaseSecret: shop-database
#    # A Secret whose "key" entry is a pemba key with the read and write scopes. Required.
#    keySecret: shop-key
#    tenant: default
#    # One follower is active, and the others are on standby.
#    replicas: 2
#    # Additional arguments, such as --max-delete=5000.
#    extraArgs: []
#    # Default: the nodes' affinity.
#    affinity: {}
#    # Equivalent to the top-level values of the same names, which apply only to the nodes.
#    podAnnotations: {}
#    extraEnv: []
#    extraVolumes: []
#    extraVolumeMounts: []
#    extraContainers: []
#    extraInitContainers: []
#    resources:
#      requests: {cpu: 200m, memory: 256Mi}
#      limits: {memory: 1Gi}

# Each entry creates an edge Deployment and a Service named NAME-edge-KEY; see
# docs/guides/edge.md. Its pods inherit the same values from the nodes as sync pods do.
edges: {}
#  shop:
#    # The tenants to replicate. Required.
#    tenants: [shop]
#    # A Secret whose "key" entry is a cluster key with the read and watch scopes. Required.
#    followKeySecret: shop-edge-key
#    # Replicates only what these permissions need, such as document#view. Empty: everything.
#    permissions: []
#    replicas: 2
#    # A Secret with the keys.txt for the edges' own callers. These keys must not be valid on the nodes. Required.
#    keysSecret: shop-edge-callers
#    # A Secret with tls.crt and tls.key for the Service name. Do not reuse the nodes' certificate. If
#    # empty, cert-manager issues the certificate, including extraNames. Required with tls.existingSecret.
#    tlsSecret: ""
#    extraNames: []
#    # To follow an external cluster: its addresses, and a Secret with its ca.crt. Default: the nodes of this release.
#    follow: []
#    caSecret: ""
#    # Additional arguments, such as --max-staleness=5m.
#    extraArgs: []
#    # Default: the nodes' affinity.
#    affinity: {}
#    # Equivalent to the top-level values of the same names, which apply only to the nodes.
#    podAnnotations: {}
#    extraEnv: []
#    extraVolumes: []
#    extraVolumeMounts: []
#    extraContainers: []
#    extraInitContainers: []
#    service: {type: ClusterIP, annotations: {}}
#    resources:
#      requests: {cpu: 500m, memory: 1Gi}
#      limits: {memory: 1Gi}

# Addresses or networks of the proxies that append to X-Forwarded-For, such as an ingress controller. Every pod
# in these networks can spoof any address, so keep them narrow, or restrict networkPolicy.clients to the proxies.
trustedProxies: []

# Additional arguments for "pemba serve", such as --history-retention=2h.
extraArgs: []
# Additional environment variables, such as OTEL_EXPORTER_OTLP_ENDPOINT, which turns on tracing.
extraEnv: []
extraVolumes: []
extraVolumeMounts: []
# Sidecar containers for the node pods, such as a log collector. They need their own securityContext.
extraContainers: []
extraInitContainers: []

# Kubernetes does not allow changing these after installation.
storage:
  size: 20Gi
  storageClassName: ""

# A node uses 90% of the memory limit.
resources:
  requests: {cpu: "2", memory: 4Gi}
  limits: {memory: 4Gi}

spread:
  # "required" or "preferred": one voter, or one node with a database, per machine.
  machines: required
  # "required" or "preferred": the same number of pods in each zone. "required" needs machines with a zone label.
  zones: preferred

# The spread.machines rule is added to its podAntiAffinity.
affinity: {}
nodeSelector: {}
tolerations: []
priorityClassName: ""
# Only for the nodes. Syncs, edges and rolloutCheck have their own.
podAnnotations: {}
podLabels: {}
# Set these to null where the platform assigns them, as OpenShift does.
podSecurityContext:
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001

# The hook that rejects an upgrade or rollback if it could lose the quorum.
rolloutCheck:
  enabled: true
  # In a service mesh, turn off sidecar injection here. A proxy that keeps running would keep the Job from completing.
  podAnnotations: {}

serviceAccount:
  # For example, the role that may write to the bucket.
  annotations: {}

# The Service that routes to ready pods.
service:
  type: ClusterIP
  annotations: {}

# Only pemba nodes can reach the node port.
networkPolicy:
  enabled: true
  # Who else can reach the client port on nodes and edges, in NetworkPolicy "from" syntax. Empty: everyone.
  clients: []
  # Who can reach the admin port. Empty: only the kubelet and the chart's hook.
  monitoring:
    - namespaceSelector:
        matchLabels: {kubernetes.io/metadata.name: monitoring}

# A ServiceMonitor (with a database: a PodMonitor), a PodMonitor for each entry of syncs and edges, and a PrometheusRule, for the Prometheus Operator.
monitoring:
  enabled: false
  alerts: true
  interval: 30s
  # Labels that your Prometheus uses to select them.
  labels: {}

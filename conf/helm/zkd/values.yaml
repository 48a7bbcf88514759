# See docs/kubernetes.md in zkd's manual. Values that Bitnami's ZooKeeper chart also has keep their names.

global:
  compatibility:
    openshift:
      # Omit runAsUser, runAsGroup and fsGroup: auto (on OpenShift), force or disabled.
      adaptSecurityContext: auto

# No image is published. Build conf/container/Containerfile, and push it to your registry.
# Plugins are part of the image: name them in its build argument PLUGINS.
image:
  registry: ""    # global.imageRegistry overrides it
  repository: ""  # required
  tag: ""         # default: the chart's appVersion
  digest: ""
  pullPolicy: IfNotPresent
  pullSecrets: []  # in addition to global.imagePullSecrets

# The number of members: 1, 3 or 5. Read the manual before you change it.
replicaCount: 3

# The objects are named RELEASE-zookeeper. Other names mean other volumes.
nameOverride: ""
fullnameOverride: ""
namespaceOverride: ""
clusterDomain: cluster.local
commonLabels: {}
commonAnnotations: {}

# If this is empty, a member requests one CPU and has 1Gi of memory. Set no CPU limit: a throttled
# leader delays every write. The memory limit becomes the server's memory budget.
resources: {}

persistence:
  enabled: true     # if false, a pod loses its data when it is deleted
  storageClass: ""  # "-" means no class; global.storageClass overrides it
  accessModes: [ReadWriteOnce]
  size: 8Gi         # an upgrade can change neither the size nor the class
  annotations: {}
  labels: {}
  selector: {}
  # Convert the data that Bitnami's chart has left on the volumes.
  importBitnami: false

# Let an init container that runs as root give the volume to zkd's user. This is for volumes to which
# Kubernetes does not apply fsGroup, such as host paths.
volumePermissions:
  enabled: false

# The limit of temporary files, and without persistence that of the data. A pod that exceeds it is
# evicted. Default: three times persistence.size, and at least 24Gi.
emptyDirSizeLimit: ""

# Helm refuses an upgrade that would stop the quorum because a member is down.
updateStrategy:
  type: RollingUpdate     # OnDelete: only the pods that you delete get the new values
  force: false            # upgrade even if that stops the quorum
  admissionPolicy: false  # let the API server refuse too, for Argo CD and helm rollback
  # The policy needs Kubernetes 1.30, and the right to create a cluster-wide ValidatingAdmissionPolicy.
  # It cannot see which pod is down, so it also refuses some harmless updates. To force an update, run
  # `kubectl annotate statefulset RELEASE-zookeeper zkd/force=true`. Remove the annotation afterward.

# Keys of zoo.cfg (docs/configuration.md). They override the keys that the chart derives from other
# values. $(NAME) is replaced with a variable from extraEnvVars, which can come from a Secret.
# With another address or protocol of the admin server, the liveness probe can restart a busy server.
zooCfg:
  frontends: 1
  snapshot.interval: 1h
# tickTime, maxClientCnxns, maxSessionTimeout, snapCount, preAllocSize and autopurge.* may also be set here.
initLimit: 10
syncLimit: 5
fourlwCommandsWhitelist: srvr, mntr, ruok
jvmFlags: ""  # only -D options have an effect; they cannot override other values

service:
  type: ClusterIP
  disableBaseClientPort: false  # close port 2181, so that clients need TLS
  annotations: {}
  headless:
    annotations: {}

# Each Secret has tls.crt, tls.key and ca.crt in PEM format, as cert-manager writes them.
tls:
  client:
    enabled: false  # on port 3181
    existingSecret: ""
    auth: none      # whether clients present a certificate: none, want or need
  quorum:
    enabled: false
    existingSecret: ""

# SASL logins. Lists of users and of passwords are separated by commas, and have the same order.
# A password cannot contain commas, semicolons or spaces.
auth:
  client:
    enabled: false
    serverUsers: ""
    existingSecret: ""  # with the key server-password
  quorum:
    enabled: false
    serverUsers: member
    learnerUser: ""     # the user that members log in as; default: the first of serverUsers
    existingSecret: ""  # with the key quorum-server-password
  sessionKeySecret: ""  # with the key session.key; by default the members make one. A change ends all sessions

metrics:
  enabled: false
  containerPort: 9141
  service:
    port: 9141
    annotations: {}
  # These two need the Prometheus Operator. If it selects objects by label, set additionalLabels.
  serviceMonitor:
    enabled: false
    interval: 15s
    additionalLabels: {}
  prometheusRule:
    enabled: false  # the rules cover all ensembles, so enable them in one release only
    additionalLabels: {}

# The object store for backup and restore.
s3:
  endpoint: ""        # a URL
  region: ""
  provider: Other     # rclone's name for it, such as AWS or Minio
  existingSecret: ""  # with the keys AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY

backup:
  enabled: false
  to: ""          # BUCKET or BUCKET/DIRECTORY; each ensemble needs its own
  interval: 1m    # between transfers of new transactions
  verifyDays: 7   # between trial restores
  resources:
    requests: {cpu: 50m, memory: 256Mi}

# Fill a new ensemble from a backup. Helm refuses to add this to a release that serves.
restore:
  from: ""  # BUCKET or BUCKET/DIRECTORY
  at: ""    # a time or a zxid; default: the latest state

# Let drains stop only one member at a time.
pdb:
  create: true

# Only members may reach the quorum and election ports.
networkPolicy:
  enabled: true
  allowExternal: true  # if false, clients need the label RELEASE-zookeeper-client: "true"

podAntiAffinityPreset: soft  # hard: never two members on one node
affinity: {}                 # replaces the preset
nodeSelector: {}
tolerations: []
topologySpreadConstraints: []
priorityClassName: ""
podLabels: {}
podAnnotations: {}
serviceAccount:
  name: ""
podSecurityContext:
  enabled: true
  runAsNonRoot: true
  runAsUser: 1000
  runAsGroup: 1000
  fsGroup: 1000
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
containerSecurityContext:
  enabled: true
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
extraEnvVars: []  # not ZOO_* or JVMFLAGS; use zooCfg
extraVolumes: []
extraVolumeMounts: []

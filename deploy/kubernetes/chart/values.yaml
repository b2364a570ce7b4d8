nameOverride: ""
fullnameOverride: ""
commonLabels: {}  # of all objects and pods
clusterDomain: cluster.local  # for the names in certificates
openshift: false  # leaves the ids of user and group to the cluster
extraObjects: []  # objects or texts, rendered as templates

# `members`, `steward`, `console` and each worker also take podLabels, podAnnotations, sidecars,
# initContainers, volumes, volumeMounts, extraEnv, serviceAccountName and priorityClassName.

# Build it with `make image`, and push it to your registry.
image:
  repository: coord
  tag: ""  # default: the chart's appVersion
  pullPolicy: IfNotPresent
imagePullSecrets: []

# The prefix of the keys of jobs, for the steward, the console and the roles. It must be the
# `space` of the workers' application; see workerDefaults.checkSpace. Roles do not follow a change.
space: coord/

members:
  # To grow, raise it. To shrink, first run `coord member remove` for the last pod. 0 stops all.
  replicas: 3
  # The first so many create the cluster, and the others join. Never change it.
  initial: 3
  # Allows fewer replicas than `initial` where the chart cannot see that the cluster exists.
  shrunk: false
  # The pause between two members of an upgrade: half of the time for which DNS is cached, so that
  # clients always know the address of one.
  minReadySeconds: 15
  # How long a deleted pod serves on while the quorum needs it.
  stopWaitSeconds: 86400
  # An upgrade that would cost the quorum waits, instead of being refused.
  upgradeWhileDown: false
  # "required": no node gets a second member while another node has none. "preferred": it may.
  spread: required
  storage:  # Kubernetes cannot change these later
    size: 8Gi
    storageClassName: ""
  # A limit for the processor would delay heartbeats.
  resources:
    requests: {cpu: 250m, memory: 1Gi}
    limits: {memory: 1Gi}
  extraEnv: []  # such as COORD_SERVE_HISTORY_BYTES; see docs/reference/settings.md
  podAnnotations: {}
  priorityClassName: ""
  nodeSelector: {}
  tolerations: []
  affinity: {}

# One deployment for each entry. Its image is built FROM that of coord, and has the application.
workers: {}
#  mail:
#    app: shop.jobs:app
#    image: {repository: shop, tag: "1.4"}
#    queues: [mail]
#    autoscaling: {enabled: true, minReplicas: 0, maxReplicas: 20}

# What each worker has unless it says otherwise.
workerDefaults:
  # A worker's extraEnv, envFrom, volumes and volumeMounts add to those here, unless it sets them
  # to []. Its other lists replace those here, and with `false` all do.
  mergeLists: true
  # With autoscaling or a changed `space`, a worker does not start in another space.
  checkSpace: true
  # Whether a worker's processes share one import of the application. Without this value, they do
  # in a release that `helm install` has made anew with this chart.
  # preload: true
  queues: [default]
  slots: 4
  replicas: 1
  # For running jobs to finish when a pod is stopped; then they return to their queue.
  graceSeconds: 25
  # For jobs that cannot run again, such as Django tasks. With 0, they only get graceSeconds.
  stopWaitSeconds: 3600
  autoscaling:  # needs KEDA; it aims at one pod for each `slots` jobs that are ready or running
    enabled: false
    minReplicas: 0
    maxReplicas: 10
    options: {}  # more fields of the ScaledObject, such as cooldownPeriod
  disruptionBudget: {}  # such as {maxUnavailable: 1}
  resources:
    requests: {cpu: 100m, memory: 256Mi}
  extraArgs: []
  extraEnv: []
  envFrom: []
  volumes: []
  volumeMounts: []
  serviceAccountName: ""
  podAnnotations: {}
  nodeSelector: {}
  tolerations: []
  affinity: {}

# Moves delayed jobs and fires schedules also while there is no worker, and reports the metrics of jobs.
steward:
  enabled: true
  resources:
    requests: {cpu: 50m, memory: 192Mi}
  nodeSelector: {}
  tolerations: []
  affinity: {}

console:
  enabled: true
  app: ""  # such as shop.jobs:app, whose codecs then apply to new arguments
  image: {}  # one that has this application
  hostNames: []  # those of a proxy of your own in front of it
  tlsSecret: ""  # with tls.crt and tls.key: the pod itself serves HTTPS
  ingress:
    host: ""  # creates it
    className: ""
    tlsSecret: ""  # default: the certificate of the controller
    annotations: {}
    authenticates: false  # it has a log-in of its own, so users.enabled is not required
  resources:
    requests: {cpu: 50m, memory: 128Mi}
  nodeSelector: {}
  tolerations: []
  affinity: {}

# The API of etcd v3 beside each member, on port 2379 of the service.
gateway:
  enabled: false

# Only members reach the peer port.
networkPolicy:
  enabled: true
  # Who reaches the other ports and the console, beside the pods of this release, as in a policy's
  # `from`. Include Prometheus, KEDA and the ingress controller. Default: everybody.
  clients: []

tls:
  enabled: null  # for clients; off, but it must be set if you name their secrets
  allowPlain: false  # also accept clients without TLS, during a switch
  # TLS between members: required, optional (during a switch) or disabled. Default: required with
  # `enabled` and for a new `helm install`; unchanged by `helm upgrade`; disabled in `helm template`.
  peers: ""
  certManager: false  # cert-manager issues and renews the certificates that are not named below
  # Secrets with ca.crt, tls.crt and tls.key. Those that are not named are generated, once.
  peerSecret: ""
  serverSecret: ""
  clientSecret: ""

# Requires log-ins. The steward's pod creates the users.
users:
  enabled: null  # off, but it must be set if you name a secret
  # A secret with the passwords root, worker, enqueuer, operator and viewer. Default: generated, once.
  secret: ""
  generateOffline: false  # also under `helm template`, where each run gives other passwords

# Also takes serviceAccountName, podLabels, podAnnotations, volumes, nodeSelector, tolerations and affinity.
backup:
  schedule: ""  # a cron line in UTC, such as "0 * * * *"
  claim: ""  # an existing claim for the files
  keep: 48  # files in that claim
  upload: {}  # a container that copies /backups to an object store
  maxAgeHours: 25  # for the alert
  # Saves every write, for a restore to any time.
  continuous:
    enabled: false
    url: ""  # such as s3://bucket/coord; default: a folder in the claim
    retention: 7d
    interval: 5s
    verifySchedule: "17 3 * * *"  # a cron line in UTC; the alert expects a check every day
    takeOver: false  # follow although another cluster has written to this place too
    keySecret: ""  # a secret whose entry `key` encrypts the backup
    envFrom: []  # credentials for the URL
    image: {}  # one with the package for the URL, such as s3fs
  resources:
    requests: {cpu: 100m, memory: 256Mi}

# While `from` is set, all members are stopped, and a job restores the volume of one.
restore:
  from: ""  # a file in /backups, "continuous", or "survivor" for what that volume has
  until: ""  # for "continuous": a time such as 2026-03-01T14:02:59Z
  revision: ""  # or a revision, as a string
  cluster: ""  # and the id of one, if several have written the backup
  hold: false  # no job starts until `coord backup release`
  member: 0
  download: {}  # a container that fetches $(FILE) into /backups; default: the file is in backup.claim

monitoring:
  # A PodMonitor and a PrometheusRule; needs the Prometheus Operator.
  enabled: false
  labels: {}
  dashboard: false  # a ConfigMap for Grafana's sidecar; one serves all releases
  # If set, KEDA asks this Prometheus instead of the console. It must, if there are users.
  prometheusUrl: ""

podSecurityContext:
  runAsNonRoot: true
  runAsUser: 999
  runAsGroup: 999
  fsGroup: 999
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}

nameOverride: ""
fullnameOverride: ""
commonLabels: {}  # added to all objects and pods
clusterDomain: cluster.local  # for the names in certificates
openshift: false  # let OpenShift assign the user and group IDs
extraObjects: []  # additional manifests, as objects or strings; rendered as templates

# `members`, `steward`, `console` and each worker also take podLabels, podAnnotations, sidecars,
# initContainers, volumes, volumeMounts, extraEnv, serviceAccountName and priorityClassName.

# Build it with `make image`, and push it to your registry.
image:
  repository: coord
  tag: ""  # default: the chart's appVersion
  pullPolicy: IfNotPresent
imagePullSecrets: []

# The prefix of the keys of jobs, for the steward, the console and the roles. It must be the
# `space` of the workers' application; see workerDefaults.checkSpace. Changing it does not update existing roles.
space: coord/

members:
  # Raise this to add members. Before you lower it, run `coord member remove` for the last pod.
  # 0 stops all members.
  replicas: 3
  # The number of members that create the cluster. Further members join it. Never change this.
  initial: 3
  # Allows fewer replicas than `initial` when the chart cannot see that the cluster exists.
  shrunk: false
  # The pause between member restarts during an upgrade. Use half of the DNS cache time, so that
  # clients always know the current address of at least one member.
  minReadySeconds: 15
  # How long a deleted pod keeps running while the quorum needs it.
  stopWaitSeconds: 86400
  # If true, an upgrade that would break the quorum waits instead of being rejected.
  upgradeWhileDown: false
  # "required": no node gets a second member while another node has none. "preferred": best effort.
  spread: required
  storage:  # Kubernetes cannot change these later
    size: 8Gi
    storageClassName: ""
  # There is no CPU limit, because throttling would delay heartbeats.
  resources:
    requests: {cpu: 250m, memory: 1Gi}
    limits: {memory: 1Gi}
  extraEnv: []  # such as COORD_SERVE_HISTORY_BYTES; see docs/reference/settings.md
  podAnnotations: {}
  priorityClassName: ""
  nodeSelector: {}
  tolerations: []
  affinity: {}

# Each entry creates a Deployment. Build its image FROM coord's image, and add your application.
workers: {}
#  mail:
#    app: shop.jobs:app
#    image: {repository: shop, tag: "1.4"}
#    queues: [mail]
#    autoscaling: {enabled: true, minReplicas: 0, maxReplicas: 20}

# Defaults for every entry in `workers`.
workerDefaults:
  # A worker's extraEnv, envFrom, volumes and volumeMounts are added to these defaults, unless it
  # sets them to []. Its other lists replace the defaults. If false, all lists replace the defaults.
  mergeLists: true
  # With autoscaling or a changed `space`, a worker refuses to start if its application uses a
  # different space.
  checkSpace: true
  # Whether a worker's processes share one import of the application. Default: true for a release
  # that was newly created by `helm install` with this chart, otherwise false.
  # preload: true
  queues: [default]
  slots: 4
  replicas: 1
  # Time for running jobs to finish when a pod stops. Unfinished jobs then return to their queue.
  graceSeconds: 25
  # Extra time for jobs that cannot be restarted, such as Django tasks. With 0, they only get graceSeconds.
  stopWaitSeconds: 3600
  autoscaling:  # needs KEDA; targets one pod per `slots` ready or running jobs
    enabled: false
    minReplicas: 0
    maxReplicas: 10
    options: {}  # more fields of the ScaledObject, such as cooldownPeriod
  # A group that can scale to zero has one standby pod, which relays outboxes and stores declarations.
  # Takes enabled, resources, nodeSelector, tolerations, affinity, extraArgs, extraEnv, volumes,
  # volumeMounts, sidecars and initContainers.
  standby: {}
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

# A pod that releases delayed jobs and fires schedules even if no worker is running. It also reports job metrics.
steward:
  enabled: true
  resources:
    requests: {cpu: 50m, memory: 192Mi}
  nodeSelector: {}
  tolerations: []
  affinity: {}

# Sends problems to email, chat or a pager; see docs/operations/alerts.md.
# Also takes extraEnv, podLabels, podAnnotations, nodeSelector, tolerations and affinity.
alerts:
  # To turn alerts on, name a secret with COORD_ALERTS_TO and any other variables of `coord alerts`.
  # If you have your own users.secret, add a password for the user `coord-alerts` to it.
  secret: ""
  replicas: 1
  resources:
    requests: {cpu: 20m, memory: 128Mi}

console:
  enabled: true
  app: ""  # such as shop.jobs:app, whose codecs then apply to new arguments
  image: {}  # an image that contains this application
  hostNames: []  # the host names of your own reverse proxy, if any
  tlsSecret: ""  # a secret with tls.crt and tls.key; if set, the pod serves HTTPS
  ingress:
    host: ""  # set this to create an Ingress
    className: ""
    tlsSecret: ""  # default: the ingress controller's certificate
    annotations: {}
    authenticates: false  # set this if the ingress has its own login; users.enabled is then not required
  resources:
    requests: {cpu: 50m, memory: 128Mi}
  nodeSelector: {}
  tolerations: []
  affinity: {}

# Serves the etcd v3 API alongside each member, on port 2379 of the service.
gateway:
  enabled: false

# Allows only members to connect to the peer port.
networkPolicy:
  enabled: true
  # Who may connect to the other ports and the console, in addition to the pods of this release.
  # The format is that of a NetworkPolicy's `from`.
  # Include Prometheus, KEDA and the ingress controller. Default: everybody.
  clients: []

tls:
  enabled: null  # TLS for clients. Off by default; set it explicitly if you specify their secrets
  clientCertificates: true  # if false, clients need only a password, as on a server; needs users.enabled
  allowPlain: false  # also accept clients without TLS, during a migration
  # TLS between members: required, optional (during a migration) or disabled. Default: required with
  # `enabled` and for a new `helm install`; unchanged by `helm upgrade`; disabled in `helm template`.
  peers: ""
  certManager: false  # cert-manager issues and renews the certificates that are not named below
  # Secrets with ca.crt, tls.crt and tls.key. Any that you do not specify are generated once.
  peerSecret: ""
  serverSecret: ""
  clientSecret: ""

# Requires clients to log in. The steward's pod creates the users.
# Permits a new release that requires neither a login nor client certificates. Only for trusted networks.
allowOpen: false

users:
  enabled: null  # off by default; set it explicitly if you specify a secret
  # A secret with the passwords of root, app, worker, console and viewer. Default: generated once.
  secret: ""
  generation: 1  # raise this to rotate credentials; with 2, programs log in as app-2 and worker-2
  generateOffline: false  # generate passwords even under `helm template`, where they differ on every run

# Also takes serviceAccountName, podLabels, podAnnotations, volumes, nodeSelector, tolerations and affinity.
backup:
  schedule: ""  # a cron line in UTC, such as "0 * * * *"
  claim: ""  # an existing PersistentVolumeClaim for the backup files
  keep: 48  # the number of files to keep in that claim
  upload: {}  # a container that copies /backups to an object store
  maxAgeHours: 25  # alert if the last successful backup is older than this
  # Saves every write, for point-in-time recovery.
  continuous:
    enabled: false
    url: ""  # such as s3://bucket/coord; default: a folder in the claim
    retention: 7d
    interval: 5s
    verifySchedule: "17 3 * * *"  # a cron line in UTC; the alert expects a check every day
    takeOver: false  # continue even if another cluster has also written to this location
    keySecret: ""  # a secret whose entry `key` encrypts the backup
    envFrom: []  # credentials for the URL
    image: {}  # an image with the package that the URL needs, such as s3fs
  resources:
    requests: {cpu: 100m, memory: 256Mi}

# While `from` is set, all members are stopped, and a job restores the volume of `member`.
restore:
  from: ""  # a file in /backups, "continuous", or "survivor" for the data already on that volume
  until: ""  # for "continuous": a time such as 2026-03-01T14:02:59Z
  revision: ""  # or a revision, as a string
  cluster: ""  # the cluster ID, if several clusters have written to the backup
  hold: true  # no job starts until `coord backup release`
  member: 0
  download: {}  # a container that fetches $(FILE) into /backups; default: the file is in backup.claim

monitoring:
  # A PodMonitor and a PrometheusRule; needs the Prometheus Operator.
  enabled: false
  labels: {}  # kube-prometheus-stack needs {release: ITS_RELEASE_NAME}
  dashboard: false  # a ConfigMap for Grafana's sidecar; one serves all releases
  # If set, KEDA queries this Prometheus instead of the steward or the console.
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

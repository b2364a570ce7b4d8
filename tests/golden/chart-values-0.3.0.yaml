nameOverride: ""
fullnameOverride: ""

# Build it with `make image`, and push it to your registry.
image:
  repository: coord
  tag: ""  # default: the chart's appVersion
  pullPolicy: IfNotPresent
imagePullSecrets: []

# The prefix of the keys of jobs, for the steward, the console and the roles.
space: coord/

members:
  # To grow, raise it. To shrink, first run `coord member remove` for the last pod.
  replicas: 3
  # The first so many create the cluster, and the others join. Never change it.
  initial: 3
  # "required": no node gets a second member while another node has none. "preferred": it may.
  spread: required
  storage:  # Kubernetes cannot change these later
    size: 8Gi
    storageClassName: ""
  # A limit for the processor would delay heartbeats.
  resources:
    requests: {cpu: 250m, memory: 1Gi}
    limits: {memory: 1Gi}
  extraEnv: []  # such as COORD_SERVE_HISTORY_BYTES; see docs/settings.md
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
  queues: [default]
  slots: 4
  replicas: 1
  # For running jobs to finish when a pod is stopped; then they return to their queue.
  graceSeconds: 25
  autoscaling:  # needs KEDA; it aims at one pod for each `slots` jobs that are ready or running
    enabled: false
    minReplicas: 0
    maxReplicas: 10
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
  hostNames: []  # those of an ingress in front of it
  resources:
    requests: {cpu: 50m, memory: 128Mi}
  nodeSelector: {}
  tolerations: []
  affinity: {}

# The API of etcd v3 beside each member, on port 2379 of the service.
gateway:
  enabled: false

tls:
  enabled: false
  # Secrets with ca.crt, tls.crt and tls.key. Those that are not named are generated, once.
  peerSecret: ""
  serverSecret: ""
  clientSecret: ""

# Requires log-ins. The steward's pod creates the users.
users:
  enabled: false
  # A secret with the passwords root, worker, enqueuer, operator and viewer. Default: generated, once.
  secret: ""

monitoring:
  # A PodMonitor and a PrometheusRule; needs the Prometheus Operator.
  enabled: false
  labels: {}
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

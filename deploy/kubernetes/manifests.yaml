---
# Source: coord/templates/network-policy.yaml
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: coord
  namespace: "coord"
  labels:
    app.kubernetes.io/component: member
    app.kubernetes.io/instance: coord
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: coord
    app.kubernetes.io/version: 0.14.0
    helm.sh/chart: coord-0.14.0
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: coord
      app.kubernetes.io/instance: coord
      app.kubernetes.io/component: member
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: 7411}]
      from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: coord
              app.kubernetes.io/instance: coord
              app.kubernetes.io/component: member
    - ports: [{port: 7412}, {port: 7414}]

---
# Source: coord/templates/members.yaml
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: coord
  namespace: "coord"
  labels:
    app.kubernetes.io/component: member
    app.kubernetes.io/instance: coord
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: coord
    app.kubernetes.io/version: 0.14.0
    helm.sh/chart: coord-0.14.0
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      app.kubernetes.io/name: coord
      app.kubernetes.io/instance: coord
      app.kubernetes.io/component: member

---
# Source: coord/templates/console.yaml
apiVersion: v1
kind: Service
metadata:
  name: coord-console
  namespace: "coord"
  labels:
    app.kubernetes.io/component: console
    app.kubernetes.io/instance: coord
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: coord
    app.kubernetes.io/version: 0.14.0
    helm.sh/chart: coord-0.14.0
spec:
  selector:
    app.kubernetes.io/name: coord
    app.kubernetes.io/instance: coord
    app.kubernetes.io/component: console
  ports:
    - {name: web, port: 7480}

---
# Source: coord/templates/members.yaml
# Names for all members: they must find each other before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: coord-members
  namespace: "coord"
  labels:
    app.kubernetes.io/component: members
    app.kubernetes.io/instance: coord
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: coord
    app.kubernetes.io/version: 0.14.0
    helm.sh/chart: coord-0.14.0
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: coord
    app.kubernetes.io/instance: coord
    app.kubernetes.io/component: member
  ports:
    - {name: peer, port: 7411}
    - {name: client, port: 7412}
---
# Source: coord/templates/members.yaml
# The members that are ready, for clients.
apiVersion: v1
kind: Service
metadata:
  name: coord
  namespace: "coord"
  labels:
    app.kubernetes.io/component: member
    app.kubernetes.io/instance: coord
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: coord
    app.kubernetes.io/version: 0.14.0
    helm.sh/chart: coord-0.14.0
spec:
  selector:
    app.kubernetes.io/name: coord
    app.kubernetes.io/instance: coord
    app.kubernetes.io/component: member
  ports:
    - {name: client, port: 7412}
---
# Source: coord/templates/steward.yaml
# Autoscalers read /demand here.
apiVersion: v1
kind: Service
metadata:
  name: coord-steward
  namespace: "coord"
  labels:
    app.kubernetes.io/component: steward
    app.kubernetes.io/instance: coord
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: coord
    app.kubernetes.io/version: 0.14.0
    helm.sh/chart: coord-0.14.0
spec:
  selector:
    app.kubernetes.io/name: coord
    app.kubernetes.io/instance: coord
    app.kubernetes.io/component: steward
  ports:
    - {name: http, port: 7414}

---
# Source: coord/templates/console.yaml
apiVersion: apps/v1
kind: Deployment
metadata:
  name: coord-console
  namespace: "coord"
  labels:
    app.kubernetes.io/component: console
    app.kubernetes.io/instance: coord
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: coord
    app.kubernetes.io/version: 0.14.0
    helm.sh/chart: coord-0.14.0
spec:
  replicas: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: coord
      app.kubernetes.io/instance: coord
      app.kubernetes.io/component: console
  template:
    metadata:
      labels:
        app.kubernetes.io/component: console
        app.kubernetes.io/instance: coord
        app.kubernetes.io/name: coord
    spec:
      enableServiceLinks: false
      shareProcessNamespace: true
      securityContext:
        fsGroup: 999
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 999
        runAsNonRoot: true
        runAsUser: 999
        seccompProfile:
          type: RuntimeDefault
      automountServiceAccountToken: false
      containers:
        - name: console
          image: "coord:0.14.0"
          imagePullPolicy: IfNotPresent
          terminationMessagePolicy: FallbackToLogsOnError
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
              - ALL
            readOnlyRootFilesystem: true
          resources:
            requests:
              cpu: 50m
              memory: 128Mi
          command: [coord, console]
          args:
            - --listen=*:7480
            - --allow-remote
            - "--space=coord/"
            - "--name=coord-console"
            - "--name=coord-console.coord.svc"
            - "--name=coord-console.coord.svc.cluster.local"
          env:
            - {name: COORD_ENDPOINTS, value: "tcp://coord-0.coord-members.coord.svc:7412,tcp://coord-1.coord-members.coord.svc:7412,tcp://coord-2.coord-members.coord.svc:7412"}
          ports:
            - {name: web, containerPort: 7480}
          readinessProbe:
            httpGet: {path: /, port: web}
            periodSeconds: 2
          volumeMounts:
            - {name: tmp, mountPath: /tmp}
      volumes:
        - {name: tmp, emptyDir: {}}
---
# Source: coord/templates/steward.yaml
apiVersion: apps/v1
kind: Deployment
metadata:
  name: coord-steward
  namespace: "coord"
  labels:
    app.kubernetes.io/component: steward
    app.kubernetes.io/instance: coord
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: coord
    app.kubernetes.io/version: 0.14.0
    helm.sh/chart: coord-0.14.0
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: coord
      app.kubernetes.io/instance: coord
      app.kubernetes.io/component: steward
  template:
    metadata:
      labels:
        app.kubernetes.io/component: steward
        app.kubernetes.io/instance: coord
        app.kubernetes.io/name: coord
    spec:
      enableServiceLinks: false
      shareProcessNamespace: true
      securityContext:
        fsGroup: 999
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 999
        runAsNonRoot: true
        runAsUser: 999
        seccompProfile:
          type: RuntimeDefault
      automountServiceAccountToken: false
      containers:
        - name: steward
          image: "coord:0.14.0"
          imagePullPolicy: IfNotPresent
          terminationMessagePolicy: FallbackToLogsOnError
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
              - ALL
            readOnlyRootFilesystem: true
          resources:
            requests:
              cpu: 50m
              memory: 192Mi
          command: [coord, worker, start, --only-steward]
          args:
            - "--space=coord/"
            - --listen-http=http://*:7414
            - --log-format=json
          env:
            - {name: COORD_ENDPOINTS, value: "tcp://coord-0.coord-members.coord.svc:7412,tcp://coord-1.coord-members.coord.svc:7412,tcp://coord-2.coord-members.coord.svc:7412"}
          ports:
            - {name: http, containerPort: 7414}
          startupProbe:
            httpGet: {path: /livez, port: http}
            periodSeconds: 1
            timeoutSeconds: 5
            failureThreshold: 900
          livenessProbe:
            httpGet: {path: /livez, port: http}
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: http}
            periodSeconds: 2
            timeoutSeconds: 8
          volumeMounts:
            - {name: tmp, mountPath: /tmp}
      volumes:
        - {name: tmp, emptyDir: {}}
---
# Source: coord/templates/members.yaml
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: coord
  namespace: "coord"
  labels:
    app.kubernetes.io/component: member
    app.kubernetes.io/instance: coord
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: coord
    app.kubernetes.io/version: 0.14.0
    helm.sh/chart: coord-0.14.0
  annotations:
    coord/pod-checksum: "f01efa4fdc2db5d084e96e31e298587d7a9162d9c8f2bbc7e35e2cb337829af2"
spec:
  serviceName: coord-members
  replicas: 3
  minReadySeconds: 15
  # No member is ready before the others run. Updates still go one by one.
  podManagementPolicy: Parallel
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Retain, whenScaled: Retain}
  selector:
    matchLabels:
      app.kubernetes.io/name: coord
      app.kubernetes.io/instance: coord
      app.kubernetes.io/component: member
  template:
    metadata:
      labels:
        app.kubernetes.io/component: member
        app.kubernetes.io/instance: coord
        app.kubernetes.io/name: coord
    spec:
      enableServiceLinks: false
      shareProcessNamespace: true
      securityContext:
        fsGroup: 999
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 999
        runAsNonRoot: true
        runAsUser: 999
        seccompProfile:
          type: RuntimeDefault
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 86400
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: DoNotSchedule
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: coord
              app.kubernetes.io/instance: coord
              app.kubernetes.io/component: member
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: coord
              app.kubernetes.io/instance: coord
              app.kubernetes.io/component: member
      containers:
        - name: member
          image: "coord:0.14.0"
          imagePullPolicy: IfNotPresent
          terminationMessagePolicy: FallbackToLogsOnError
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
              - ALL
            readOnlyRootFilesystem: true
          resources:
            limits:
              memory: 1Gi
            requests:
              cpu: 250m
              memory: 1Gi
          command: [coord, serve]
          env:
            - name: COORD_SERVE_NAME
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            - {name: COORD_SERVE_DATA_DIR, value: /var/lib/coord/data}
            - {name: COORD_SERVE_LISTEN_PEER, value: "tcp://*:7411"}
            - {name: COORD_SERVE_LISTEN_CLIENT, value: "tcp://*:7412"}
            # A new cluster has no users until it runs. guards.yaml refuses to install one that would stay open.
            - {name: COORD_SERVE_ALLOW_OPEN, value: "true"}
            - {name: COORD_SERVE_LISTEN_HTTP, value: "http://*:7414"}
            - {name: COORD_SERVE_ADVERTISE_PEER, value: "tcp://$(COORD_SERVE_NAME).coord-members.coord.svc:7411"}
            - {name: COORD_SERVE_ADVERTISE_CLIENT, value: "tcp://$(COORD_SERVE_NAME).coord-members.coord.svc:7412"}
            - {name: COORD_SERVE_INITIAL_CLUSTER, value: "coord-0=tcp://coord-0.coord-members.coord.svc:7411,coord-1=tcp://coord-1.coord-members.coord.svc:7411,coord-2=tcp://coord-2.coord-members.coord.svc:7411"}
            # The address of a pod can pass to a member of another release.
            - {name: COORD_SERVE_CLUSTER_TOKEN, value: coord.coord}
            - {name: COORD_SERVE_LOG_FORMAT, value: json}
            - {name: COORD_SERVE_AFFINITY, value: none}
            # For commands in `kubectl exec`.
            - {name: COORD_ENDPOINTS, value: "tcp://coord-0.coord-members.coord.svc:7412,tcp://coord-1.coord-members.coord.svc:7412,tcp://coord-2.coord-members.coord.svc:7412"}
          ports:
            - {name: peer, containerPort: 7411}
            - {name: client, containerPort: 7412}
            - {name: http, containerPort: 7414}
          startupProbe:
            httpGet: {path: /livez, port: http}
            periodSeconds: 1
            timeoutSeconds: 5
            failureThreshold: 900
            terminationGracePeriodSeconds: 30
          livenessProbe:
            httpGet: {path: /livez, port: http}
            timeoutSeconds: 5
            failureThreshold: 6
            terminationGracePeriodSeconds: 30
          readinessProbe:
            httpGet: {path: /readyz, port: http}
            periodSeconds: 2
            timeoutSeconds: 8
          # A deleted pod serves on until the quorum can spare it.
          lifecycle:
            preStop:
              httpGet: {path: /prestop, port: 7414}
          volumeMounts:
            - {name: data, mountPath: /var/lib/coord}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - {name: tmp, emptyDir: {}}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: "8Gi"}

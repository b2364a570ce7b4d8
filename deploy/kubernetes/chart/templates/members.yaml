{{- $members := .Values.members }}
{{- $name := include "coord.fullname" . }}
{{- $domain := include "coord.domain" . }}
{{- $own := list $ "member" }}
{{- if and (eq (int $members.initial) 1) (gt (int $members.replicas) 1) }}
{{- fail "a cluster with members.initial=1 cannot grow: after losing its volume, the first pod could create a second cluster" }}
{{- end }}
{{- if and (lt (int $members.replicas) (int $members.initial)) .Release.IsInstall }}
{{- fail "members.replicas is less than members.initial, so the cluster would never start" }}
{{- end }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "coord.metadata" $own | nindent 2 }}
spec:
  serviceName: {{ $name }}-members
  replicas: {{ $members.replicas }}
  # No member is ready before the others run. Updates still go one by one.
  podManagementPolicy: Parallel
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Retain, whenScaled: Retain}
  selector:
    matchLabels:
      {{- include "coord.selector" $own | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "coord.selector" $own | nindent 8 }}
      {{- with $members.podAnnotations }}
      annotations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      {{- include "coord.pod" (list $ $members) | nindent 6 }}
      topologySpreadConstraints:
        {{- range $key, $isRequired := dict "kubernetes.io/hostname" (eq $members.spread "required") "topology.kubernetes.io/zone" false }}
        - topologyKey: {{ $key }}
          maxSkew: 1
          whenUnsatisfiable: {{ ternary "DoNotSchedule" "ScheduleAnyway" $isRequired }}
          labelSelector:
            matchLabels:
              {{- include "coord.selector" $own | nindent 14 }}
        {{- end }}
      containers:
        - name: member
          {{- include "coord.container" (list $ $members) | nindent 10 }}
          command: [coord, serve]
          env:
            - name: COORD_SERVE_NAME
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            - {name: COORD_SERVE_DATA_DIR, value: /var/lib/coord/data}
            - {name: COORD_SERVE_LISTEN_PEER, value: "tcp://*:7411"}
            - {name: COORD_SERVE_LISTEN_CLIENT, value: "tcp://*:7412"}
            - {name: COORD_SERVE_LISTEN_HTTP, value: "http://*:7414"}
            - {name: COORD_SERVE_ADVERTISE_PEER, value: "tcp://$(COORD_SERVE_NAME).{{ $domain }}:7411"}
            - {name: COORD_SERVE_ADVERTISE_CLIENT, value: "tcp://$(COORD_SERVE_NAME).{{ $domain }}:7412"}
            - name: COORD_SERVE_INITIAL_CLUSTER
              value: "{{ range $number := until (int $members.initial) }}{{ if $number }},{{ end }}{{ $name }}-{{ $number }}=tcp://{{ $name }}-{{ $number }}.{{ $domain }}:7411{{ end }}"
            # The address of a pod can pass to a member of another release.
            - {name: COORD_SERVE_CLUSTER_TOKEN, value: {{ $name }}.{{ .Release.Namespace }}}
            - {name: COORD_SERVE_LOG_FORMAT, value: json}
            - {name: COORD_SERVE_AFFINITY, value: none}
            {{- if .Values.gateway.enabled }}
            - {name: COORD_SERVE_LISTEN_ETCD, value: "0.0.0.0:2379"}
            {{- end }}
            {{- if .Values.tls.enabled }}
            {{- range $folder, $prefix := dict "server" "" "peer" "PEER_" }}
            - {name: COORD_SERVE_{{ $prefix }}CERT_FILE, value: /etc/coord/{{ $folder }}/tls.crt}
            - {name: COORD_SERVE_{{ $prefix }}KEY_FILE, value: /etc/coord/{{ $folder }}/tls.key}
            - {name: COORD_SERVE_{{ $prefix }}TRUSTED_CA_FILE, value: /etc/coord/{{ $folder }}/ca.crt}
            {{- end }}
            {{- end }}
            # For commands in `kubectl exec`.
            {{- include "coord.clientEnv" (list $ "") | nindent 12 }}
            {{- with $members.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            - {name: peer, containerPort: 7411}
            - {name: client, containerPort: 7412}
            - {name: http, containerPort: 7414}
            {{- if .Values.gateway.enabled }}
            - {name: etcd, containerPort: 2379}
            {{- end }}
          {{- include "coord.probes" . | nindent 10 }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/coord}
            {{- include "coord.mounts" (list $ "peer" "server" "client") | nindent 12 }}
      volumes:
        {{- include "coord.volumes" (list $ "peer" "server" "client") | nindent 8 }}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with $members.storage.storageClassName }}
        storageClassName: {{ . | quote }}
        {{- end }}
        resources:
          requests: {storage: {{ $members.storage.size | quote }}}
---
# Names for all members: they must find each other before they are ready.
apiVersion: v1
kind: Service
metadata:
  {{- include "coord.metadata" (list $ "members") | nindent 2 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    {{- include "coord.selector" $own | nindent 4 }}
  ports:
    - {name: peer, port: 7411}
    - {name: client, port: 7412}
---
# The members that are ready, for clients.
apiVersion: v1
kind: Service
metadata:
  {{- include "coord.metadata" $own | nindent 2 }}
spec:
  selector:
    {{- include "coord.selector" $own | nindent 4 }}
  ports:
    - {name: client, port: 7412}
    {{- if .Values.gateway.enabled }}
    - {name: etcd, port: 2379}
    {{- end }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "coord.metadata" $own | nindent 2 }}
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      {{- include "coord.selector" $own | nindent 6 }}

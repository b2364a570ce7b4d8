{{/* "true" if `lookup` sees the cluster. Under `helm template`, Argo CD and Kustomize it does not. */}}
{{- define "coord.isConnected" -}}
{{ if lookup "apps/v1" "StatefulSet" .Release.Namespace "" }}true{{ end }}
{{- end }}

{{/* The variables of the installed members, as JSON; {} if there are none, or none are seen. */}}
{{- define "coord.installedEnv" -}}
{{- $found := dict }}
{{- $name := include "coord.fullname" . }}
{{- /* Pods outlive their StatefulSet while it is recreated for larger volumes. */}}
{{- $pod := lookup "v1" "Pod" .Release.Namespace (printf "%s-0" $name) }}
{{- $template := dig "spec" "template" $pod (lookup "apps/v1" "StatefulSet" .Release.Namespace $name) }}
{{- range dig "spec" "containers" list $template }}
{{- range eq .name "member" | ternary .env list }}
{{- $_ := set $found (trimPrefix "COORD_SERVE_" .name) .value }}
{{- end }}
{{- end }}
{{- toJson $found }}
{{- end }}

{{- define "coord.installedPeerTls" -}}
{{- with include "coord.installedEnv" . | fromJson }}
{{- if not .PEER_CERT_FILE }}disabled{{ else if .PEER_ALLOW_PLAIN }}optional{{ else }}required{{ end }}
{{- end }}
{{- end }}

{{/* tls.peers or its default. Members with and without TLS cannot form a quorum, so only a release that is known to be new gets it unasked. */}}
{{- define "coord.peerTls" -}}
{{- if .Values.tls.peers }}{{ .Values.tls.peers }}
{{- else if .Values.tls.enabled }}required
{{- else if include "coord.isConnected" . }}{{ include "coord.installedPeerTls" . | default "required" }}
{{- else }}disabled
{{- end }}
{{- end }}

{{/* "true" if workers preload unasked. Children then share what the import creates, so only a release that is known to be new
gets it, and not one that takes over old data. Its headless Service, which no upgrade recreates, remembers that. */}}
{{- define "coord.preloads" -}}
{{- if include "coord.isConnected" . }}
{{- $name := include "coord.fullname" . }}
{{- $service := lookup "v1" "Service" .Release.Namespace (printf "%s-members" $name) }}
{{- $claim := lookup "v1" "PersistentVolumeClaim" .Release.Namespace (printf "data-%s-0" $name) }}
{{- $isOld := or $service $claim (.Values.restore).from (include "coord.installedEnv" . | fromJson) }}
{{- dig "metadata" "annotations" "coord/preload" (ternary "" "true" (not (empty $isOld))) $service }}
{{- end }}
{{- end }}

{{- define "coord.initialCluster" -}}
{{- $name := include "coord.fullname" . }}
{{- range $number := until (int .Values.members.initial) }}
{{- if $number }},{{ end }}{{ $name }}-{{ $number }}=tcp://{{ $name }}-{{ $number }}.{{ include "coord.domain" $ }}:7411
{{- end }}
{{- end }}

{{/* A restore stops all members. */}}
{{- define "coord.replicas" -}}
{{ if (.Values.restore).from }}0{{ else }}{{ .Values.members.replicas }}{{ end }}
{{- end }}

{{/* The names in the certificates of members, as JSON. */}}
{{- define "coord.hosts" -}}
{{- $name := include "coord.fullname" . }}
{{- $hosts := list "localhost" $name (printf "%s.%s" $name .Release.Namespace) }}
{{- range list (printf "%s.%s.svc" $name .Release.Namespace) (printf "*.%s" (include "coord.domain" .)) }}
{{- $hosts = concat $hosts (list . (printf "%s.%s" . (include "coord.clusterDomain" $))) }}
{{- end }}
{{- toJson $hosts }}
{{- end }}

{{/* Takes members.storage. */}}
{{- define "coord.claim" -}}
accessModes: [ReadWriteOnce]
{{- with .storageClassName }}
storageClassName: {{ . | quote }}
{{- end }}
resources:
  requests: {storage: {{ .size | quote }}}
{{- end }}

{{- define "coord.memberPod" -}}
{{- $members := .Values.members }}
{{- $name := include "coord.fullname" . }}
{{- $domain := include "coord.domain" . }}
{{- $own := list $ "member" -}}
metadata:
  {{- include "coord.podMetadata" (list $ "member" $members) | nindent 2 }}
spec:
  {{- include "coord.pod" (list $ $members) | nindent 2 }}
  terminationGracePeriodSeconds: {{ default 86400 $members.stopWaitSeconds | int }}
  topologySpreadConstraints:
    {{- range $key, $isRequired := dict "kubernetes.io/hostname" (eq $members.spread "required") "topology.kubernetes.io/zone" false }}
    - topologyKey: {{ $key }}
      maxSkew: 1
      whenUnsatisfiable: {{ ternary "DoNotSchedule" "ScheduleAnyway" $isRequired }}
      labelSelector:
        matchLabels:
          {{- include "coord.selector" $own | nindent 10 }}
    {{- end }}
  containers:
    - name: member
      {{- include "coord.container" (list $ $members) | nindent 6 }}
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
        - {name: COORD_SERVE_ADVERTISE_PEER, value: "tcp://$(COORD_SERVE_NAME).{{ $domain }}:7411"}
        - {name: COORD_SERVE_ADVERTISE_CLIENT, value: "tcp://$(COORD_SERVE_NAME).{{ $domain }}:7412"}
        - {name: COORD_SERVE_INITIAL_CLUSTER, value: {{ include "coord.initialCluster" . | quote }}}
        # The address of a pod can pass to a member of another release.
        - {name: COORD_SERVE_CLUSTER_TOKEN, value: {{ $name }}.{{ .Release.Namespace }}}
        - {name: COORD_SERVE_LOG_FORMAT, value: json}
        - {name: COORD_SERVE_AFFINITY, value: none}
        {{- if .Values.gateway.enabled }}
        - {name: COORD_SERVE_LISTEN_ETCD, value: "*:2379"}
        {{- end }}
        {{- range $folder, $prefix := dict "server" "" "peer" "PEER_" }}
        {{- if include "coord.uses" (list $ $folder) }}
        - {name: COORD_SERVE_{{ $prefix }}CERT_FILE, value: /etc/coord/{{ $folder }}/tls.crt}
        - {name: COORD_SERVE_{{ $prefix }}KEY_FILE, value: /etc/coord/{{ $folder }}/tls.key}
        {{- if or (eq $folder "peer") (dig "clientCertificates" true $.Values.tls) }}
        - {name: COORD_SERVE_{{ $prefix }}TRUSTED_CA_FILE, value: /etc/coord/{{ $folder }}/ca.crt}
        {{- end }}
        {{- end }}
        {{- end }}
        {{- if eq (include "coord.peerTls" .) "optional" }}
        - {name: COORD_SERVE_PEER_ALLOW_PLAIN, value: "true"}
        {{- end }}
        {{- if and .Values.tls.enabled .Values.tls.allowPlain }}
        - {name: COORD_SERVE_ALLOW_PLAIN, value: "true"}
        {{- end }}
        # For commands in `kubectl exec`.
        {{- include "coord.clientEnv" (list $ "") | nindent 8 }}
        {{- with $members.extraEnv }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      ports:
        - {name: peer, containerPort: 7411}
        - {name: client, containerPort: 7412}
        - {name: http, containerPort: 7414}
        {{- if .Values.gateway.enabled }}
        - {name: etcd, containerPort: 2379}
        {{- end }}
      {{- include "coord.probes" 30 | nindent 6 }}
      # A deleted pod serves on until the quorum can spare it.
      lifecycle:
        preStop:
          httpGet: {path: /prestop, port: 7414}
      volumeMounts:
        - {name: data, mountPath: /var/lib/coord}
        {{- include "coord.mounts" (list $ $members "peer" "server" "client") | nindent 8 }}
    {{- with $members.sidecars }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
  volumes:
    {{- include "coord.volumes" (list $ $members "peer" "server" "client") | nindent 4 }}
{{- end }}

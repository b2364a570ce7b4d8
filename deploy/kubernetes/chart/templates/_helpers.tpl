{{/* `helm upgrade --reuse-values` leaves out values that are newer than the release, so templates also have their defaults. */}}
{{- define "coord.clusterDomain" -}}
{{ default "cluster.local" .Values.clusterDomain }}
{{- end }}

{{- define "coord.name" -}}
{{ default .Chart.Name .Values.nameOverride }}
{{- end }}

{{/* Short enough for the names of pods, which have a worker's name and two hashes after it. */}}
{{- define "coord.fullname" -}}
{{- $name := include "coord.name" . }}
{{- $full := ternary .Release.Name (printf "%s-%s" .Release.Name $name) (contains $name .Release.Name) }}
{{- default $full .Values.fullnameOverride | lower | trunc 40 | trimSuffix "-" }}
{{- end }}

{{/* The next three take (list $ COMPONENT). */}}
{{- define "coord.selector" -}}
app.kubernetes.io/name: {{ include "coord.name" (first .) }}
app.kubernetes.io/instance: {{ (first .).Release.Name }}
app.kubernetes.io/component: {{ last . }}
{{- end }}

{{- define "coord.labels" -}}
{{- $ := first . }}
{{- $chart := printf "%s-%s" $.Chart.Name $.Chart.Version | replace "+" "_" }}
{{- $own := dict "app.kubernetes.io/version" $.Chart.AppVersion "app.kubernetes.io/managed-by" $.Release.Service "helm.sh/chart" $chart }}
{{- merge (include "coord.selector" . | fromYaml) $own (default dict $.Values.commonLabels) | toYaml }}
{{- end }}

{{- define "coord.metadata" -}}
name: {{ include "coord.fullname" (first .) }}{{ if ne (last .) "member" }}-{{ last . }}{{ end }}
namespace: {{ quote (first .).Release.Namespace }}
labels:
  {{- include "coord.labels" . | nindent 2 }}
{{- end }}

{{/* Takes (list $ COMPONENT SETTINGS). */}}
{{- define "coord.podMetadata" -}}
labels:
  {{- merge (include "coord.selector" (initial .) | fromYaml) (default dict (last .).podLabels) (default dict (first .).Values.commonLabels) | toYaml | nindent 2 }}
{{- with (last .).podAnnotations }}
annotations:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{/* A member's host is its pod's name and this. Addresses of pods change, so only names are stored. */}}
{{- define "coord.domain" -}}
{{ include "coord.fullname" . }}-members.{{ .Release.Namespace }}.svc
{{- end }}

{{/* Those of the initial members, so that growing restarts nothing; clients learn the others. */}}
{{- define "coord.endpoints" -}}
{{- range $number := until (int .Values.members.initial) }}
{{- if $number }},{{ end }}{{ if and $.Values.tls.enabled (not $.Values.tls.allowPlain) }}tls{{ else }}tcp{{ end }}://{{ include "coord.fullname" $ }}-{{ $number }}.{{ include "coord.domain" $ }}:7412
{{- end }}
{{- end }}

{{/* Takes (list $ KIND): peer, server, client or users. */}}
{{- define "coord.secret" -}}
{{- $values := (first .).Values }}
{{- $given := eq (last .) "users" | ternary $values.users.secret (get $values.tls (printf "%sSecret" (last .))) }}
{{- default (printf "%s-%s" (include "coord.fullname" (first .)) (last .)) $given }}
{{- end }}

{{/* The next two take (list $ KIND), and give "true" if that certificate is used, or must be issued too. */}}
{{- define "coord.uses" -}}
{{- if eq (last .) "peer" }}
{{- if ne (include "coord.peerTls" (first .)) "disabled" }}true{{ end }}
{{- else if (first .).Values.tls.enabled }}true
{{- end }}
{{- end }}

{{- define "coord.issues" -}}
{{ if not (get (first .).Values.tls (printf "%sSecret" (last .))) }}{{ include "coord.uses" . }}{{ end }}
{{- end }}

{{/* Takes (list $ SETTINGS): what all pods have. */}}
{{- define "coord.pod" -}}
{{- $ := first . -}}
enableServiceLinks: false
{{- /* Otherwise coord is process 1, for which Linux drops a TERM that arrives while it starts.
But a sidecar under the same user could read coord's secrets through /proc. */}}
shareProcessNamespace: {{ empty (last .).sidecars }}
securityContext:
  {{- if $.Values.openshift }}
  {{- omit $.Values.podSecurityContext "runAsUser" "runAsGroup" "fsGroup" | toYaml | nindent 2 }}
  {{- else }}
  {{- toYaml $.Values.podSecurityContext | nindent 2 }}
  {{- end }}
{{- with $.Values.imagePullSecrets }}
imagePullSecrets:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- if not (last .).serviceAccountName }}
automountServiceAccountToken: false
{{- end }}
{{- range $key, $value := pick (last .) "serviceAccountName" "priorityClassName" "nodeSelector" "tolerations" "affinity" "initContainers" }}
{{- if $value }}
{{ dict $key $value | toYaml }}
{{- end }}
{{- end }}
{{- end }}

{{/* Takes (list $ SETTINGS): what all containers have. */}}
{{- define "coord.container" -}}
{{- $ := first . }}
{{- $image := merge (deepCopy (default dict (last .).image)) $.Values.image -}}
image: {{ printf "%s:%s" $image.repository (default $.Chart.AppVersion $image.tag) | quote }}
imagePullPolicy: {{ $image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  {{- toYaml $.Values.securityContext | nindent 2 }}
resources:
  {{- default dict (last .).resources | toYaml | nindent 2 }}
{{- end }}

{{/* Takes (list $ USER): the variables of a client; without a log-in if USER is empty. */}}
{{- define "coord.clientEnv" -}}
{{- $ := first . -}}
- {name: COORD_ENDPOINTS, value: {{ include "coord.endpoints" $ | quote }}}
{{- if $.Values.tls.enabled }}
- {name: COORD_CACERT, value: /etc/coord/client/ca.crt}
- {name: COORD_CERT, value: /etc/coord/client/tls.crt}
- {name: COORD_KEY, value: /etc/coord/client/tls.key}
{{- end }}
{{- if and $.Values.users.enabled (last .) }}
- {name: COORD_USER, value: {{ last . }}}
- {name: COORD_PASSWORD_FILE, value: /etc/coord/password/{{ last . }}}
{{- end }}
{{- end }}

{{/* The next two take (list $ SETTINGS NAME ...), and give /tmp and the volumes of the settings. A name is a kind of certificate, or the user whose password is needed. */}}
{{- define "coord.mounts" -}}
{{- $ := first . -}}
- {name: tmp, mountPath: /tmp}
{{- range slice . 2 }}
{{- if has . (list "peer" "server" "client") }}
{{- if include "coord.uses" (list $ .) }}
- {name: {{ . }}-tls, mountPath: /etc/coord/{{ . }}, readOnly: true}
{{- end }}
{{- else if $.Values.users.enabled }}
- {name: coord-password, mountPath: /etc/coord/password, readOnly: true}
{{- end }}
{{- end }}
{{- with (index . 1).volumeMounts }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{- define "coord.volumes" -}}
{{- $ := first . -}}
- {name: tmp, emptyDir: {}}
{{- range slice . 2 }}
{{- if has . (list "peer" "server" "client") }}
{{- if include "coord.uses" (list $ .) }}
- name: {{ . }}-tls
  secret: {secretName: {{ include "coord.secret" (list $ .) }}, defaultMode: 288}
{{- end }}
{{- else if $.Values.users.enabled }}
- name: coord-password
  secret: {secretName: {{ include "coord.secret" (list $ "users") }}, defaultMode: 288, items: [{key: {{ . }}, path: {{ . }}}]}
{{- end }}
{{- end }}
{{- with (index . 1).volumes }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{/* Takes the name of a claim, or nothing. */}}
{{- define "coord.backupVolume" -}}
{name: backups, {{ if . }}persistentVolumeClaim: {claimName: {{ quote . }}}{{ else }}emptyDir: {}{{ end }}}
{{- end }}

{{/* Takes (list $ NAME CONTAINER): the user's container that moves files between /backups and an object store. */}}
{{- define "coord.transfer" -}}
{{- $given := last . }}
{{- $mounts := concat (list (dict "name" "backups" "mountPath" "/backups") (dict "name" "tmp" "mountPath" "/tmp")) (default list $given.volumeMounts) }}
{{- $context := default (first .).Values.securityContext $given.securityContext }}
{{- $env := default list $given.env }}
{{- if eq (index . 1) "download" }}
{{- $env = prepend $env (dict "name" "FILE" "value" (first .).Values.restore.from) }}
{{- end }}
{{- $resources := default ((first .).Values.backup).resources $given.resources | default dict }}
{{- merge (dict "name" (index . 1) "resources" $resources "volumeMounts" $mounts "securityContext" $context "env" $env) $given | toJson }}
{{- end }}

{{/* Takes the grace time after a failed probe; 0: that of the pod. Being alive does not depend on the quorum, or an outage would restart everything. */}}
{{- define "coord.probes" -}}
startupProbe:
  httpGet: {path: /livez, port: http}
  periodSeconds: 1
  timeoutSeconds: 5
  failureThreshold: 900
  {{- with . }}
  terminationGracePeriodSeconds: {{ . }}
  {{- end }}
livenessProbe:
  httpGet: {path: /livez, port: http}
  timeoutSeconds: 5
  failureThreshold: 6
  {{- with . }}
  terminationGracePeriodSeconds: {{ . }}
  {{- end }}
readinessProbe:
  httpGet: {path: /readyz, port: http}
  periodSeconds: 2
  timeoutSeconds: 8
{{- end }}

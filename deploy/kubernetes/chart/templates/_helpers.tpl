{{- define "coord.name" -}}
{{ default .Chart.Name .Values.nameOverride }}
{{- end }}

{{/* Short enough for the names of pods, which have a worker's name and two hashes after it. */}}
{{- define "coord.fullname" -}}
{{- $name := include "coord.name" . }}
{{- $full := ternary .Release.Name (printf "%s-%s" .Release.Name $name) (contains $name .Release.Name) }}
{{- default $full .Values.fullnameOverride | trunc 40 | trimSuffix "-" }}
{{- end }}

{{/* The next three take (list $ COMPONENT). */}}
{{- define "coord.selector" -}}
app.kubernetes.io/name: {{ include "coord.name" (first .) }}
app.kubernetes.io/instance: {{ (first .).Release.Name }}
app.kubernetes.io/component: {{ last . }}
{{- end }}

{{- define "coord.labels" -}}
{{ include "coord.selector" . }}
app.kubernetes.io/version: {{ (first .).Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ (first .).Release.Service }}
helm.sh/chart: {{ (first .).Chart.Name }}-{{ (first .).Chart.Version }}
{{- end }}

{{- define "coord.metadata" -}}
name: {{ include "coord.fullname" (first .) }}{{ if ne (last .) "member" }}-{{ last . }}{{ end }}
labels:
  {{- include "coord.labels" . | nindent 2 }}
{{- end }}

{{/* A member's host is its pod's name and this. Addresses of pods change, so only names are stored. */}}
{{- define "coord.domain" -}}
{{ include "coord.fullname" . }}-members.{{ .Release.Namespace }}.svc
{{- end }}

{{/* Those of the initial members, so that growing restarts nothing; clients learn the others. */}}
{{- define "coord.endpoints" -}}
{{- range $number := until (int .Values.members.initial) }}
{{- if $number }},{{ end }}{{ ternary "tls" "tcp" $.Values.tls.enabled }}://{{ include "coord.fullname" $ }}-{{ $number }}.{{ include "coord.domain" $ }}:7412
{{- end }}
{{- end }}

{{/* Takes (list $ KIND): peer, server, client or users. */}}
{{- define "coord.secret" -}}
{{- $values := (first .).Values }}
{{- $given := eq (last .) "users" | ternary $values.users.secret (get $values.tls (printf "%sSecret" (last .))) }}
{{- default (printf "%s-%s" (include "coord.fullname" (first .)) (last .)) $given }}
{{- end }}

{{/* Takes (list $ SETTINGS): what all pods have. */}}
{{- define "coord.pod" -}}
{{- $ := first . -}}
enableServiceLinks: false
securityContext:
  {{- toYaml $.Values.podSecurityContext | nindent 2 }}
{{- with $.Values.imagePullSecrets }}
imagePullSecrets:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- if not (last .).serviceAccountName }}
automountServiceAccountToken: false
{{- end }}
{{- range $key, $value := pick (last .) "serviceAccountName" "priorityClassName" "nodeSelector" "tolerations" "affinity" }}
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
  {{- toYaml (last .).resources | nindent 2 }}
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
- name: COORD_PASSWORD
  valueFrom:
    secretKeyRef: {name: {{ include "coord.secret" (list $ "users") }}, key: {{ last . }}}
{{- end }}
{{- end }}

{{/* The next two take (list $ KIND ...), and give /tmp and those certificates. */}}
{{- define "coord.mounts" -}}
- {name: tmp, mountPath: /tmp}
{{- if (first .).Values.tls.enabled }}
{{- range rest . }}
- {name: {{ . }}-tls, mountPath: /etc/coord/{{ . }}, readOnly: true}
{{- end }}
{{- end }}
{{- end }}

{{- define "coord.volumes" -}}
{{- $ := first . -}}
- {name: tmp, emptyDir: {}}
{{- if $.Values.tls.enabled }}
{{- range rest . }}
- name: {{ . }}-tls
  secret: {secretName: {{ include "coord.secret" (list $ .) }}, defaultMode: 288}
{{- end }}
{{- end }}
{{- end }}

{{/* Being alive does not depend on the quorum, or an outage would restart everything. */}}
{{- define "coord.probes" -}}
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
{{- end }}

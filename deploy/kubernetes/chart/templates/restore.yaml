{{/* Restores one volume while all members are stopped. That member then creates the cluster, and the others join it. */}}
{{- define "coord.restoredMember" -}}
{{ include "coord.fullname" . }}-{{ int .Values.restore.member }}
{{- end }}

{{/* A job cannot change, so each new attempt has a new name. */}}
{{- define "coord.restoreJob" -}}
{{ include "coord.fullname" . }}-restore-{{ include "coord.restorePod" . | sha256sum | trunc 8 }}
{{- end }}

{{- define "coord.restorePod" -}}
{{- $restore := .Values.restore }}
{{- $backup := default dict .Values.backup }}
{{- $member := include "coord.restoredMember" . }}
{{- $isContinuous := eq $restore.from "continuous" }}
{{- $isFile := not (has $restore.from (list "survivor" "continuous")) }}
{{- if and (or $restore.until $restore.revision) (not $isContinuous) }}
{{- fail "restore.until and restore.revision need restore.from=continuous" }}
{{- end }}
{{- if and $restore.until $restore.revision }}
{{- fail "set restore.until or restore.revision, not both" }}
{{- end }}
{{- if and $isFile (not (or $restore.download $backup.claim)) }}
{{- fail "restore.from names a file, which needs backup.claim or restore.download" }}
{{- end }}
{{- /* It runs where a member can, with the backup's access to the object store. */}}
{{- $settings := merge (pick .Values.members "resources" "nodeSelector" "tolerations" "affinity") (pick $backup "serviceAccountName" "podLabels" "podAnnotations" "volumes") }}
{{- $isInClaim := and $isFile (not $restore.download) }}
{{- if $isContinuous }}
{{- $settings = merge (include "coord.backupAccess" . | fromJson) $settings }}
{{- $isInClaim = not ($backup.continuous).url }}
{{- end -}}
metadata:
  {{- include "coord.podMetadata" (list $ "restore" $settings) | nindent 2 }}
spec:
  {{- include "coord.pod" (list $ $settings) | nindent 2 }}
  restartPolicy: Never
  {{- if and $isFile $restore.download }}
  initContainers:
    - {{ include "coord.transfer" (list $ "download" $restore.download) }}
  {{- end }}
  containers:
    - name: restore
      {{- include "coord.container" (list $ $settings) | nindent 6 }}
      command: [sh, -ec, {{ .Files.Get "files/restore.sh" | quote }}, restore]
      args:
        {{- if $isFile }}
        - {{ trimPrefix "/backups/" $restore.from | printf "/backups/%s" | quote }}
        {{- else if $isContinuous }}
        {{- include "coord.backupArguments" . | nindent 8 }}
        {{- with $restore.until }}
        - {{ print "--until=" . | quote }}
        {{- end }}
        {{- with $restore.revision }}
        - --revision={{ . }}
        {{- end }}
        {{- with $restore.cluster }}
        - {{ print "--cluster=" . | quote }}
        {{- end }}
        {{- else }}
        - data
        {{- end }}
        - {{ ternary "--hold" "--no-hold" $restore.hold }}
        {{- if and .Values.users.enabled (or $isFile $isContinuous) }}
        - --new-root-password-file=/etc/coord/password/root
        {{- end }}
        - --majority-lost
        - --name={{ $member }}
        - --initial-cluster={{ include "coord.initialCluster" . }}
        - --cluster-token={{ include "coord.fullname" . }}.{{ .Release.Namespace }}
      env:
        - {name: VOLUME, value: /var/lib/coord}
      {{- with $settings.envFrom }}
      envFrom: {{ toJson . }}
      {{- end }}
      volumeMounts:
        - {name: data, mountPath: /var/lib/coord}
        - {name: backups, mountPath: /backups}
        {{- include "coord.mounts" (list $ $settings "root") | nindent 8 }}
  volumes:
    - {name: data, persistentVolumeClaim: {claimName: data-{{ $member }}}}
    - {{ include "coord.backupVolume" (and $isInClaim $backup.claim) }}
    {{- include "coord.volumes" (list $ $settings "root") | nindent 4 }}
{{- end }}

{{- if (.Values.restore).from }}
{{- if ge (int .Values.restore.member) (int .Values.members.initial) }}
{{- fail "restore.member must be less than members.initial" }}
{{- end }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "coord.restoreJob" . }}
  namespace: {{ quote .Release.Namespace }}
  labels:
    {{- include "coord.labels" (list $ "restore") | nindent 4 }}
spec:
  backoffLimit: 2
  template:
    {{- include "coord.restorePod" . | nindent 4 }}
{{- $claim := printf "data-%s" (include "coord.restoredMember" .) }}
{{- /* Only under Helm itself: other tools would delete the claim once it is no longer rendered. */}}
{{- if and (include "coord.isConnected" .) (not (lookup "v1" "PersistentVolumeClaim" .Release.Namespace $claim)) }}
{{- if eq .Values.restore.from "survivor" }}
{{- fail (printf "there is no claim %s: set restore.member to the number of the survivor" $claim) }}
{{- end }}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ $claim }}
  namespace: {{ quote .Release.Namespace }}
  labels:
    {{- include "coord.selector" (list $ "member") | nindent 4 }}
  annotations: {helm.sh/resource-policy: keep}
spec:
  {{- include "coord.claim" .Values.members.storage | nindent 2 }}
{{- end }}
{{- end }}

{{- if .Values.monitoring.enabled }}
{{- $own := list $ "monitoring" }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  {{- include "coord.metadata" $own | nindent 2 }}
    {{- with .Values.monitoring.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: {{ include "coord.name" . }}
      app.kubernetes.io/instance: {{ .Release.Name }}
  podMetricsEndpoints:
    - port: http
      relabelings:
        - {targetLabel: release, replacement: {{ .Release.Name | quote }}}
        - {targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
        # The names of the jobs that the alerts expect.
        - {targetLabel: job, replacement: coord-workers}
        - {targetLabel: job, replacement: coord, sourceLabels: [__meta_kubernetes_pod_container_name], regex: member}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  {{- include "coord.metadata" $own | nindent 2 }}
    {{- with .Values.monitoring.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  {{- /* Here it is known what should exist, so these also fire when it is missing. */}}
  {{- $better := dict }}
  {{- if .Values.steward.enabled }}
  {{- $_ := set $better "CoordJobsUncounted" "absent(coord_workers)" }}
  {{- end }}
  {{- if (.Values.backup).schedule }}
  {{- $job := printf "{namespace=%q,cronjob=\"%s-backup\"}" .Release.Namespace (include "coord.fullname" .) }}
  {{- $last := printf "max(kube_cronjob_status_last_successful_time%s) or max(kube_cronjob_created%s)" $job $job }}
  {{- $_ := set $better "CoordBackupTooOld" (printf "time() - (%s) > %d * 3600 or absent(%s)" $last (default 25 .Values.backup.maxAgeHours | int) $last) }}
  {{- end }}
  {{- if ((.Values.backup).continuous).enabled }}
  {{- $age := `time() - max(coord_backup_timestamp_seconds{kind="continuous"})` }}
  {{- $causes := list $better.CoordBackupTooOld (printf "%s > 300 or absent(%s)" $age $age) }}
  {{- $_ := set $better "CoordBackupTooOld" (compact $causes | join " or ") }}
  {{- end }}
  {{- /* Each release has rules for its own series. */}}
  {{- $scoped := printf "${1}${2}{namespace=%q,release=%q,${4}}" .Release.Namespace .Release.Name }}
  {{- $alerts := .Files.Get "files/coord-alerts.yml" | fromYaml }}
  {{- range $alerts.groups }}
  {{- range .rules }}
  {{- $_ := set . "expr" (regexReplaceAll `(^|[ (])(coord_\w+|up)\b(\{([^}]*)\})?` (default .expr (get $better .alert)) $scoped) }}
  {{- $_ := merge .labels (dict "namespace" $.Release.Namespace "release" $.Release.Name) }}
  {{- end }}
  {{- end }}
  {{- toYaml $alerts | nindent 2 }}
{{- end }}
{{- if .Values.monitoring.dashboard }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "coord.metadata" (list $ "dashboard") | nindent 2 }}
    grafana_dashboard: "1"
data:
  coord.json: {{ .Files.Get "files/dashboard.json" | quote }}
{{- end }}

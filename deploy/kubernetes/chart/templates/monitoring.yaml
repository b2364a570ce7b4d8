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
  {{- .Files.Get "files/coord-alerts.yml" | nindent 2 }}
{{- end }}

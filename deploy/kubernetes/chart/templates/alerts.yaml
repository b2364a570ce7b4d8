{{- if (.Values.alerts).secret }}
{{- $own := list $ "alerts" }}
{{- $settings := .Values.alerts }}
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "coord.metadata" $own | nindent 2 }}
spec:
  replicas: {{ default 1 $settings.replicas }}
  selector:
    matchLabels:
      {{- include "coord.selector" $own | nindent 6 }}
  template:
    metadata:
      {{- include "coord.podMetadata" (list $ "alerts" $settings) | nindent 6 }}
    spec:
      {{- include "coord.pod" (list $ $settings) | nindent 6 }}
      containers:
        - name: alerts
          {{- include "coord.container" (list $ $settings) | nindent 10 }}
          command: [coord, alerts]
          args:
            - {{ printf "--space=%s" .Values.space | quote }}
            - --log-format=json
            - --state-dir=/tmp/alerts
            {{- with .Values.console.ingress.host }}
            - {{ printf "--console-url=https://%s" . | quote }}
            {{- end }}
          envFrom:
            - secretRef: {name: {{ quote $settings.secret }}}
          env:
            {{- include "coord.clientEnv" (list $ "coord-alerts") | nindent 12 }}
            {{- with $settings.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          volumeMounts:
            {{- include "coord.mounts" (list $ $settings "client" "coord-alerts") | nindent 12 }}
      volumes:
        {{- include "coord.volumes" (list $ $settings "client" "coord-alerts") | nindent 8 }}
{{- end }}

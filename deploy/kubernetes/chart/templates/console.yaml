{{- if .Values.console.enabled }}
{{- $own := list $ "console" }}
{{- $name := printf "%s-console" (include "coord.fullname" .) }}
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "coord.metadata" $own | nindent 2 }}
spec:
  replicas: 1  # it keeps the sessions of people in memory
  selector:
    matchLabels:
      {{- include "coord.selector" $own | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "coord.selector" $own | nindent 8 }}
    spec:
      {{- include "coord.pod" (list $ .Values.console) | nindent 6 }}
      containers:
        - name: console
          {{- include "coord.container" (list $ .Values.console) | nindent 10 }}
          command: [coord, console]
          args:
            - --listen=0.0.0.0:7480
            - --allow-remote
            - {{ printf "--space=%s" .Values.space | quote }}
            {{- range concat (list $name (printf "%s.%s.svc" $name .Release.Namespace)) .Values.console.hostNames }}
            - {{ printf "--name=%s" . | quote }}
            {{- end }}
          env:
            {{- include "coord.clientEnv" (list $ "") | nindent 12 }}
          ports:
            - {name: web, containerPort: 7480}
          readinessProbe:
            httpGet: {path: /, port: web}
            periodSeconds: 2
          volumeMounts:
            {{- include "coord.mounts" (list $ "client") | nindent 12 }}
      volumes:
        {{- include "coord.volumes" (list $ "client") | nindent 8 }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "coord.metadata" $own | nindent 2 }}
spec:
  selector:
    {{- include "coord.selector" $own | nindent 4 }}
  ports:
    - {name: web, port: 7480}
{{- end }}

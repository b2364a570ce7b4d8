{{- if and .Values.users.enabled (not .Values.steward.enabled) }}
{{- fail "users.enabled needs steward.enabled: that pod creates the users" }}
{{- end }}
{{- if .Values.steward.enabled }}
{{- $own := list $ "steward" }}
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "coord.metadata" $own | nindent 2 }}
spec:
  selector:
    matchLabels:
      {{- include "coord.selector" $own | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "coord.selector" $own | nindent 8 }}
    spec:
      {{- include "coord.pod" (list $ .Values.steward) | nindent 6 }}
      {{- if .Values.users.enabled }}
      initContainers:
        - name: users
          {{- include "coord.container" (list $ .Values.steward) | nindent 10 }}
          command: [coord, auth, set-up, /etc/coord/users, --timeout=300, {{ printf "--space=%s" .Values.space | quote }}]
          env:
            {{- include "coord.clientEnv" (list $ "") | nindent 12 }}
          volumeMounts:
            - {name: users, mountPath: /etc/coord/users, readOnly: true}
            {{- include "coord.mounts" (list $ "client") | nindent 12 }}
      {{- end }}
      containers:
        - name: steward
          {{- include "coord.container" (list $ .Values.steward) | nindent 10 }}
          command: [coord, worker, start, --only-steward]
          args:
            - {{ printf "--space=%s" .Values.space | quote }}
            - --listen-http=http://*:7414
            - --log-format=json
          env:
            {{- include "coord.clientEnv" (list $ "worker") | nindent 12 }}
          ports:
            - {name: http, containerPort: 7414}
          {{- include "coord.probes" . | nindent 10 }}
          volumeMounts:
            {{- include "coord.mounts" (list $ "client") | nindent 12 }}
      volumes:
        {{- include "coord.volumes" (list $ "client") | nindent 8 }}
        {{- if .Values.users.enabled }}
        - name: users
          secret: {secretName: {{ include "coord.secret" (list $ "users") }}, defaultMode: 288}
        {{- end }}
{{- end }}

{{- if .Values.console.enabled }}
{{- $own := list $ "console" }}
{{- $name := printf "%s-console" (include "coord.fullname" .) }}
{{- $ingress := default dict .Values.console.ingress }}
{{- $service := printf "%s.%s.svc" $name .Release.Namespace }}
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "coord.metadata" $own | nindent 2 }}
spec:
  replicas: 1
  selector:
    matchLabels:
      {{- include "coord.selector" $own | nindent 6 }}
  template:
    metadata:
      {{- include "coord.podMetadata" (list $ "console" .Values.console) | nindent 6 }}
    spec:
      {{- include "coord.pod" (list $ .Values.console) | nindent 6 }}
      containers:
        - name: console
          {{- include "coord.container" (list $ .Values.console) | nindent 10 }}
          command: [coord, console]
          args:
            - --listen=*:7480
            - --allow-remote
            - {{ printf "--space=%s" .Values.space | quote }}
            {{- with .Values.console.app }}
            - {{ printf "--app=%s" . | quote }}
            {{- end }}
            {{- range concat (list $name $service (printf "%s.%s" $service (include "coord.clusterDomain" .)) $ingress.host) .Values.console.hostNames | compact }}
            - {{ printf "--name=%s" . | quote }}
            {{- end }}
            {{- if .Values.console.tlsSecret }}
            - --cert-file=/etc/coord/web/tls.crt
            - --key-file=/etc/coord/web/tls.key
            {{- end }}
          env:
            {{- if $ingress.host }}
            # Trusts X-Forwarded-Proto, so that the session cookie is marked Secure.
            - {name: FORWARDED_ALLOW_IPS, value: "*"}
            {{- end }}
            {{- include "coord.clientEnv" (list $ "") | nindent 12 }}
            {{- with .Values.console.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            - {name: web, containerPort: 7480}
          readinessProbe:
            httpGet: {path: /, port: web{{ if .Values.console.tlsSecret }}, scheme: HTTPS{{ end }}}
            periodSeconds: 2
          volumeMounts:
            {{- if .Values.console.tlsSecret }}
            - {name: web-tls, mountPath: /etc/coord/web, readOnly: true}
            {{- end }}
            {{- include "coord.mounts" (list $ .Values.console "client") | nindent 12 }}
        {{- with .Values.console.sidecars }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      volumes:
        {{- with .Values.console.tlsSecret }}
        - {name: web-tls, secret: {secretName: {{ quote . }}, defaultMode: 288}}
        {{- end }}
        {{- include "coord.volumes" (list $ .Values.console "client") | nindent 8 }}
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
{{- if $ingress.host }}
{{- if not (or .Values.users.enabled $ingress.authenticates) }}
{{- fail "without users.enabled, every visitor of the console has full access. If the ingress has its own login, set console.ingress.authenticates=true" }}
{{- end }}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  {{- include "coord.metadata" $own | nindent 2 }}
  annotations: {{ default dict $ingress.annotations | toJson }}
spec:
  {{- with $ingress.className }}
  ingressClassName: {{ quote . }}
  {{- end }}
  tls:
    - hosts: [{{ quote $ingress.host }}]
      {{- with $ingress.tlsSecret }}
      secretName: {{ quote . }}
      {{- end }}
  rules:
    - host: {{ quote $ingress.host }}
      http:
        paths:
          - {path: /, pathType: Prefix, backend: {service: {name: {{ $name }}, port: {name: web}}}}
{{- end }}
{{- end }}

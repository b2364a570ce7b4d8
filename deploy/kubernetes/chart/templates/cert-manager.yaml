{{/* An authority for this release alone: whoever has a server certificate of it can be a member. */}}
{{- if .Values.tls.certManager }}
{{- $name := include "coord.fullname" . }}
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  {{- include "coord.metadata" (list $ "self-signed") | nindent 2 }}
spec:
  selfSigned: {}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  {{- include "coord.metadata" (list $ "ca") | nindent 2 }}
spec:
  isCA: true
  commonName: coord authority
  secretName: {{ $name }}-ca
  duration: 87600h
  # With the same key, certificates from before and after a renewal trust each other.
  privateKey: {algorithm: ECDSA, rotationPolicy: Never}
  issuerRef: {name: {{ $name }}-self-signed}
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  {{- include "coord.metadata" (list $ "ca") | nindent 2 }}
spec:
  ca: {secretName: {{ $name }}-ca}
{{- range $kind := list "peer" "server" "client" }}
{{- if include "coord.issues" (list $ $kind) }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  {{- include "coord.metadata" (list $ $kind) | nindent 2 }}
spec:
  commonName: coord {{ $kind }}
  secretName: {{ include "coord.secret" (list $ $kind) }}
  privateKey: {algorithm: ECDSA}
  issuerRef: {name: {{ $name }}-ca}
  {{- if eq $kind "client" }}
  usages: [digital signature, client auth]
  {{- else }}
  usages: [digital signature, client auth, server auth]
  dnsNames: {{ include "coord.hosts" $ }}
  {{- end }}
{{- end }}
{{- end }}
{{- end }}

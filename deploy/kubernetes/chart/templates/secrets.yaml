{{/* Each is generated once: an upgrade finds it, and uninstalling keeps it with the volumes. */}}
{{- $name := include "coord.fullname" . }}
{{- $made := dict }}
{{- if .Values.tls.enabled }}
{{- if ne (empty .Values.tls.serverSecret) (empty .Values.tls.clientSecret) }}
{{- fail "name both tls.serverSecret and tls.clientSecret, or neither: they share an authority" }}
{{- end }}
{{- $service := printf "%s.%s.svc" $name .Release.Namespace }}
{{- $hosts := list (printf "*.%s" (include "coord.domain" .)) $name $service "localhost" }}
{{- /* Members have an authority of their own, so that no client can pass for one. */}}
{{- $authorities := dict }}
{{- range $kind, $authority := dict "peer" "members" "server" "clients" "client" "clients" }}
{{- if not (get $.Values.tls (printf "%sSecret" $kind)) }}
{{- if not (hasKey $authorities $authority) }}
{{- $_ := set $authorities $authority (genCA (printf "coord %s" $authority) 3650) }}
{{- end }}
{{- $ca := get $authorities $authority }}
{{- $pair := genSignedCert (printf "coord %s" $kind) nil (eq $kind "client" | ternary list $hosts) 3650 $ca }}
{{- $_ := set $made $kind (dict "ca.crt" (b64enc $ca.Cert) "tls.crt" (b64enc $pair.Cert) "tls.key" (b64enc $pair.Key)) }}
{{- end }}
{{- end }}
{{- end }}
{{- if and .Values.users.enabled (not .Values.users.secret) }}
{{- $passwords := dict }}
{{- range list "root" "worker" "enqueuer" "operator" "viewer" }}
{{- $_ := set $passwords . (randAlphaNum 32 | b64enc) }}
{{- end }}
{{- $_ := set $made "users" $passwords }}
{{- end }}
{{- range $kind, $data := $made }}
{{- $found := lookup "v1" "Secret" $.Release.Namespace (printf "%s-%s" $name $kind) }}
---
apiVersion: v1
kind: Secret
metadata:
  {{- include "coord.metadata" (list $ $kind) | nindent 2 }}
  annotations: {helm.sh/resource-policy: keep}
data:
  {{- default $data $found.data | toYaml | nindent 2 }}
{{- end }}

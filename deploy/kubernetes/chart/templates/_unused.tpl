{{/* Gives one line for each secret that is named, although nobody has switched its feature on or off. */}}
{{- define "coord.unusedSecrets" -}}
{{- $tls := .Values.tls }}
{{- if and .Values.users.secret (not (kindIs "bool" .Values.users.enabled)) }}
users.secret alone does not enable login: set users.enabled to true or false.
{{- end }}
{{- if not (kindIs "bool" $tls.enabled) }}
{{- $isPeerUnused := and $tls.peerSecret (not $tls.peers) (eq (include "coord.peerTls" .) "disabled") }}
{{- if or $tls.serverSecret $tls.clientSecret $isPeerUnused }}
The secrets in tls alone do not enable TLS: set tls.enabled to true or false.
{{- end }}
{{- end }}
{{- end }}

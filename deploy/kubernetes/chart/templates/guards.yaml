{{/* Refuses values that would cost the quorum or the data, or would have no effect. Renders nothing. */}}
{{- $members := .Values.members }}
{{- $name := include "coord.fullname" . }}
{{- $namespace := .Release.Namespace }}
{{- $replicas := include "coord.replicas" . | int }}
{{- $peerTls := include "coord.peerTls" . }}
{{- $installed := lookup "apps/v1" "StatefulSet" $namespace $name }}
{{- $notes := dig "metadata" "annotations" dict $installed }}
{{- $restored := get $notes "coord/restored-member" }}

{{- if and (eq (int $members.initial) 1) (gt $replicas 1) }}
  {{- fail "a cluster with members.initial=1 cannot grow: after losing its volume, the first pod could create a second cluster" }}
{{- end }}
{{- if and $replicas (lt $replicas (int $members.initial)) }}
  {{- if $restored }}
    {{- fail "a restored cluster starts only with all initial members: raise members.replicas to members.initial" }}
  {{- else if not (or $installed $members.shrunk .Release.IsUpgrade) }}
    {{- fail "members.replicas is less than members.initial, so a new cluster would never start. If it exists and you have removed the other members, set members.shrunk=true" }}
  {{- end }}
{{- end }}
{{- if and .Values.tls.enabled (eq $peerTls "disabled") }}
  {{- fail "with tls.enabled, tls.peers must be required or optional" }}
{{- end }}
{{- if and .Values.tls.enabled (not (dig "clientCertificates" true .Values.tls)) (not .Values.users.enabled) }}
  {{- fail "with tls.clientCertificates=false, anyone could connect: set users.enabled" }}
{{- end }}
{{- $needsCertificate := and .Values.tls.enabled (not .Values.tls.allowPlain) }}
{{- if and .Release.IsInstall (not (or $installed .Values.users.enabled $needsCertificate .Values.allowOpen)) }}
  {{- fail "every pod that reaches the members would have full access: set users.enabled, or allowOpen on a trusted network" }}
{{- end }}
{{- if and .Values.tls.certManager (eq $peerTls "disabled") (not .Values.tls.peers) }}
  {{- fail "tls.certManager alone does not enable TLS here: set tls.enabled or tls.peers" }}
{{- end }}
{{- /* Version 0.3.0 has accepted these, so an upgrade only warns, in its notes. */}}
{{- with and .Release.IsInstall (include "coord.unusedSecrets" .) }}
  {{- fail (trim .) }}
{{- end }}
{{- if and (.Values.backup).upload (not .Values.backup.schedule) }}
  {{- fail "backup.upload alone makes no backups: set backup.schedule" }}
{{- end }}
{{- with .Values.console.ingress }}
  {{- if and (or .className .tlsSecret .annotations) (not .host) }}
    {{- fail "console.ingress creates nothing without console.ingress.host" }}
  {{- end }}
{{- end }}
{{- range (lookup "apps/v1" "StatefulSet" $namespace "").items }}
  {{- if and (ne .metadata.name $name) (deepEqual .spec.selector.matchLabels (include "coord.selector" (list $ "member") | fromYaml)) }}
    {{- fail (printf "the members are named %s; renaming them to %s would create a new, empty cluster" .metadata.name $name) }}
  {{- end }}
{{- end }}

{{- if $installed }}
  {{- $env := include "coord.installedEnv" . | fromJson }}
  {{- $initial := splitList "," $env.INITIAL_CLUSTER | len }}
  {{- if ne $initial (int $members.initial) }}
    {{- fail (printf "members.initial is %d and cannot change; use members.replicas" $initial) }}
  {{- end }}
{{- end }}

{{- if and $restored (not (.Values.restore).from) }}
  {{- $job := get $notes "coord/restore-job" }}
  {{- if not (dig "status" "succeeded" 0 (lookup "batch/v1" "Job" $namespace $job)) }}
    {{- fail (printf "the restore has not succeeded; see `kubectl logs job/%s`, or give up with `helm rollback`" $job) }}
  {{- end }}
  {{- range until (int $members.replicas) }}
    {{- $pod := printf "%s-%d" $name . }}
    {{- if and (ne $pod $restored) (lookup "v1" "PersistentVolumeClaim" $namespace (printf "data-%s" $pod)) }}
      {{- fail (printf "%s is restored, and the others must start empty: delete the claim data-%s" $restored $pod) }}
    {{- end }}
  {{- end }}
{{- end }}

{{- $running := dig "spec" "replicas" 0 $installed | int }}
{{- if and $running $replicas }}
  {{- $change := list (include "coord.installedPeerTls" .) $peerTls }}
  {{- if and (gt $running 1) (has "disabled" $change) (has "required" $change) }}
    {{- fail "members with and without TLS cannot form a quorum: upgrade with tls.peers=optional first" }}
  {{- end }}
  {{- if and (ne (first $change) (last $change)) (eq (first $change) "optional") (ne (dig "status" "currentRevision" "" $installed) (dig "status" "updateRevision" "" $installed)) }}
    {{- fail "not all members have tls.peers=optional yet: wait for `kubectl rollout status`" }}
  {{- end }}

  {{- /* The StatefulSet replaces pods from the last to the first, and ignores lower ones that are down. */}}
  {{- $down := list }}
  {{- $ignored := list }}
  {{- range $number := until $running }}
    {{- $pod := printf "%s-%d" $name $number }}
    {{- $isReady := false }}
    {{- range dig "status" "conditions" list (lookup "v1" "Pod" $namespace $pod) }}
      {{- $isReady = or $isReady (and (eq .type "Ready") (eq .status "True")) }}
    {{- end }}
    {{- if not $isReady }}
      {{- $down = append $down $pod }}
    {{- else if ge $number $replicas }}
      {{- fail (printf "%s is still a member: run `coord member remove %s` before lowering members.replicas" $pod $pod) }}
    {{- else }}
      {{- $ignored = $down }}
    {{- end }}
  {{- end }}
  {{- $restarts := ne (get $notes "coord/pod-checksum") (include "coord.memberPod" . | sha256sum) }}
  {{- if and $restarts $ignored (eq (len $ignored) (div (sub (min $running $replicas) 1) 2 | int)) }}
    {{- $cause := printf "not ready: %s. Restarting another member would break the quorum, so repair that first" (join ", " $ignored) }}
    {{- if not (first $installed.spec.template.spec.containers).lifecycle }}
      {{- fail $cause }}
    {{- else if not $members.upgradeWhileDown }}
      {{- fail (printf "%s, or let the upgrade wait for it with members.upgradeWhileDown=true" $cause) }}
    {{- end }}
  {{- end }}
{{- end }}

{{/* Takes (list $ COMPONENT SETTINGS ARGUMENTS): the Deployment of a group's workers, or of its standby pod. */}}
{{- define "coord.workerDeployment" -}}
{{- $ := first . }}
{{- $own := slice . 0 2 }}
{{- $worker := index . 2 }}
{{- $kind := last $own | splitList "-" | first }}
{{- $scaling := $worker.autoscaling }}
{{- $login := include "coord.user" (list $ "worker") -}}
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "coord.metadata" $own | nindent 2 }}
spec:
  {{- if or (eq $kind "standby") (not $scaling.enabled) }}
  replicas: {{ $worker.replicas }}
  {{- end }}
  selector:
    matchLabels:
      {{- include "coord.selector" $own | nindent 6 }}
  template:
    metadata:
      {{- include "coord.podMetadata" (list $ (last $own) $worker) | nindent 6 }}
    spec:
      {{- include "coord.pod" (list $ $worker) | nindent 6 }}
      # After the grace time, jobs and hooks clean up, and unfinished jobs are handed back.
      # The worker then exits, unless it still has jobs that cannot run again.
      terminationGracePeriodSeconds: {{ max (add $worker.graceSeconds 15) (dig "stopWaitSeconds" 3600 $worker) }}
      containers:
        - name: {{ $kind }}
          {{- include "coord.container" (list $ $worker) | nindent 10 }}
          command: [coord, worker, start]
          args:
            - {{ printf "--app=%s" $worker.app | quote }}
            {{- range last . }}
            - {{ quote . }}
            {{- end }}
            - --grace={{ $worker.graceSeconds }}
            - --listen-http=http://*:7414
            - --log-format=json
            {{- if dig "preload" (include "coord.preloads" $) $worker }}
            - --preload
            {{- end }}
            {{- range $worker.extraArgs }}
            - {{ quote . }}
            {{- end }}
          env:
            {{- /* Server-side apply refuses a variable that is given twice. */}}
            {{- $user := $login }}
            {{- range $worker.extraEnv }}
            {{- if eq .name "COORD_USER" }}{{ $user = "" }}{{ end }}
            {{- end }}
            {{- include "coord.clientEnv" (list $ $user) | nindent 12 }}
            {{- /* Not --space, which would part the worker from the jobs that its application enqueues. Older images ignore a variable. */}}
            {{- if and $worker.checkSpace (or $scaling.enabled (ne $.Values.space "coord/")) }}
            - {name: COORD_EXPECT_SPACE, value: {{ quote $.Values.space }}}
            {{- end }}
            {{- with $worker.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          {{- with $worker.envFrom }}
          envFrom:
            {{- toYaml . | nindent 12 }}
          {{- end }}
          ports:
            - {name: http, containerPort: 7414}
          {{- include "coord.probes" 0 | nindent 10 }}
          volumeMounts:
            {{- include "coord.mounts" (list $ $worker "client" $login) | nindent 12 }}
        {{- with $worker.sidecars }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      volumes:
        {{- include "coord.volumes" (list $ $worker "client" $login) | nindent 8 }}
{{- end }}

{{/* Takes (list $ SETTINGS) of a group, and gives the settings of its standby pod as JSON.
That pod has the application and its environment, but must not occupy the group's expensive nodes. */}}
{{- define "coord.standbySettings" -}}
{{- $worker := last . }}
{{- /* These options conflict with --only-steward, or would end the pod. Their values may be separate entries. */}}
{{- $skipped := list "--no-steward" "--until-empty" "--max-idle" "--max-jobs" "--name" "--queue-slots" "--processes" }}
{{- $args := list }}
{{- $option := "" }}
{{- range $worker.extraArgs }}
  {{- $option = regexFind "^-[^=]+" (toString .) | default $option }}
  {{- if not (has $option $skipped) }}{{ $args = append $args . }}{{ end }}
{{- end }}
{{- $resources := dict "requests" (dict "cpu" "50m" "memory" "256Mi") }}
{{- $settings := omit $worker "nodeSelector" "tolerations" "affinity" }}
{{- $placement := pick (first .).Values.steward "nodeSelector" "tolerations" "affinity" }}
{{- $defaults := dict "replicas" 1 "stopWaitSeconds" 0 "extraArgs" $args "resources" $resources }}
{{- range list $placement $defaults (default dict $worker.standby) }}
  {{- range $key, $value := . }}{{ $_ := set $settings $key $value }}{{ end }}
{{- end }}
{{- toJson $settings }}
{{- end }}

{{/* Where KEDA reads the demand: prometheus, console or steward.
The console is preferred, so that an upgrade does not change the source of an existing installation. */}}
{{- define "coord.demandSource" -}}
{{- if .Values.monitoring.prometheusUrl }}prometheus
{{- else if or .Values.users.enabled .Values.console.tlsSecret (not .Values.console.enabled) }}steward
{{- else }}console
{{- end }}
{{- end }}

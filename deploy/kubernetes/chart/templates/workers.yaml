{{- range $name, $given := .Values.workers }}
{{- $worker := mergeOverwrite (deepCopy $.Values.workerDefaults) $given }}
{{- /* Each list that is merged, with the field by which an entry replaces another. */}}
{{- range $list, $field := dict "extraEnv" "name" "volumes" "name" "volumeMounts" "mountPath" "envFrom" "" }}
  {{- with $entries := and $worker.mergeLists (get $given $list) }}
    {{- $replaced := list }}
    {{- range $entries }}{{ $replaced = append $replaced (get . $field | default .) }}{{ end }}
    {{- $kept := list }}
    {{- range get $.Values.workerDefaults $list | default list }}
      {{- if not (has (get . $field | default .) $replaced) }}{{ $kept = append $kept . }}{{ end }}
    {{- end }}
    {{- $_ := set $worker $list (concat $kept $entries) }}
  {{- end }}
{{- end }}
{{- $own := list $ (printf "worker-%s" $name) }}
{{- $scaling := $worker.autoscaling }}
{{- /* The worker takes "a,b" for two queues, so the autoscaler must too. */}}
{{- $queues := regexSplit " *, *" (join "," $worker.queues) -1 | compact }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "coord.metadata" $own | nindent 2 }}
spec:
  {{- if not $scaling.enabled }}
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
        - name: worker
          {{- include "coord.container" (list $ $worker) | nindent 10 }}
          command: [coord, worker, start]
          args:
            - {{ required (printf "workers.%s.app is missing" $name) $worker.app | printf "--app=%s" | quote }}
            - {{ join "," $queues | printf "--queues=%s" | quote }}
            - --slots={{ $worker.slots }}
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
            {{- $user := "worker" }}
            {{- range $worker.extraEnv }}
            {{- if eq .name "COORD_USER" }}{{ $user = "" }}{{ end }}
            {{- end }}
            {{- include "coord.clientEnv" (list $ $user) | nindent 12 }}
            {{- /* Not --space, which would part the worker from the jobs that its application enqueues. Older images ignore a variable. */}}
            {{- if and $worker.checkSpace (or $scaling.enabled (ne $.Values.space "coord/")) }}
            - {name: COORD_EXPECT_SPACE, value: {{ quote $.Values.space }}}
            {{- end }}
            {{- if dig "stopWaitSeconds" 3600 $worker }}
            - {name: COORD_FINISH_UNRESTARTABLE, value: "1"}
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
            {{- include "coord.mounts" (list $ $worker "client" "worker") | nindent 12 }}
        {{- with $worker.sidecars }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      volumes:
        {{- include "coord.volumes" (list $ $worker "client" "worker") | nindent 8 }}
{{- with $worker.disruptionBudget }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "coord.metadata" $own | nindent 2 }}
spec:
  {{- toYaml . | nindent 2 }}
  selector:
    matchLabels:
      {{- include "coord.selector" $own | nindent 6 }}
{{- end }}
{{- if $scaling.enabled }}
{{- if gt (int $scaling.minReplicas) (int $scaling.maxReplicas) }}
{{- fail (printf "workers.%s.autoscaling: minReplicas is above maxReplicas" $name) }}
{{- end }}
{{- if and (eq (int $scaling.minReplicas) 0) (not $.Values.steward.enabled) }}
{{- fail "minReplicas=0 needs steward.enabled: without any worker, nothing would move delayed jobs" }}
{{- end }}
---
apiVersion: keda.sh/v1alpha1
kind: ScaledObject
metadata:
  {{- include "coord.metadata" $own | nindent 2 }}
spec:
  {{- $target := printf "%s-%s" (include "coord.fullname" $) (last $own) }}
  scaleTargetRef: {name: {{ $target }}}
  minReplicaCount: {{ $scaling.minReplicas }}
  maxReplicaCount: {{ $scaling.maxReplicas }}
  {{- $options := dict "pollingInterval" 5 }}
  {{- if gt (len (printf "keda-hpa-%s" $target)) 63 }}
  {{- $_ := set $options "advanced" (dict "horizontalPodAutoscalerConfig" (dict "name" $target)) }}
  {{- end }}
  {{- mergeOverwrite $options (default dict $scaling.options) | toYaml | nindent 2 }}
  # Running jobs count too, or pods would be removed while they are busy.
  triggers:
    {{- if $.Values.monitoring.prometheusUrl }}
    - type: prometheus
      metadata:
        serverAddress: {{ $.Values.monitoring.prometheusUrl | quote }}
        {{- $release := printf "namespace=%q,release=%q" $.Release.Namespace $.Release.Name }}
        {{- $served := printf "%s,queue=~%q" $release (join "|" $queues | replace "." "[.]" | replace "*" ".*") }}
        # A steward of 0.3.0 exports only coord_jobs.
        query: {{ printf "sum(max by (queue) (coord_queue_demand{%s})) or sum(max by (queue, state) (coord_jobs{%s,state=~\"ready|held\"})) or 0 * max(coord_workers{%s})" $served $served $release | quote }}
        # No answer means that the steward is not scraped, not that there are no jobs.
        ignoreNullValues: "false"
        threshold: {{ quote $worker.slots }}
    {{- else if or $.Values.users.enabled $.Values.console.tlsSecret (not $.Values.console.enabled) }}
    {{- fail "autoscaling needs monitoring.prometheusUrl if there are users, or if there is no console with plain HTTP" }}
    {{- else }}
    - type: metrics-api
      metadata:
        url: http://{{ include "coord.fullname" $ }}-console.{{ $.Release.Namespace }}.svc:7480/api/demand?queue={{ join "&queue=" $queues }}
        valueLocation: jobs
        targetValue: {{ quote $worker.slots }}
    {{- end }}
{{- end }}
{{- end }}

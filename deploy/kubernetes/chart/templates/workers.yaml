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
{{- $_ := required (printf "workers.%s.app is missing" $name) $worker.app }}
{{- $scaling := $worker.autoscaling }}
{{- /* The worker takes "a,b" for two queues, so the autoscaler must too. */}}
{{- $queues := regexSplit " *, *" (join "," $worker.queues) -1 | compact }}
---
{{- $args := list (join "," $queues | printf "--queues=%s") (printf "--slots=%d" (int $worker.slots)) }}
{{ include "coord.workerDeployment" (list $ (last $own) $worker $args) }}
{{- $standby := default dict $worker.standby }}
{{- $fewest := dig "idleReplicaCount" $scaling.minReplicas (default dict $scaling.options) }}
{{- if dig "enabled" (and $scaling.enabled (eq (int $fewest) 0)) $standby }}
---
{{- $settings := include "coord.standbySettings" (list $ $worker) | fromJson }}
{{ include "coord.workerDeployment" (list $ (printf "standby-%s" $name) $settings (list "--only-steward")) }}
{{- end }}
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
        query: {{ printf "sum(max by (queue) (coord_queue_demand{%s})) or 0 * max(coord_workers{%s})" $served $release | quote }}
        # No answer means that the steward is not scraped, not that there are no jobs.
        ignoreNullValues: "false"
        threshold: {{ quote $worker.slots }}
    {{- else }}
    {{- $page := printf "console.%s.svc:7480/api/v1/demand" $.Release.Namespace }}
    {{- if eq (include "coord.demandSource" $) "steward" }}
    {{- if not $.Values.steward.enabled }}
    {{- fail "autoscaling needs steward.enabled, monitoring.prometheusUrl, or a console with plain HTTP" }}
    {{- end }}
    {{- $page = printf "steward.%s.svc:7414/demand" $.Release.Namespace }}
    {{- end }}
    - type: metrics-api
      metadata:
        url: http://{{ include "coord.fullname" $ }}-{{ $page }}?queue={{ join "&queue=" $queues }}
        valueLocation: jobs
        targetValue: {{ quote $worker.slots }}
    {{- end }}
{{- end }}
{{- end }}

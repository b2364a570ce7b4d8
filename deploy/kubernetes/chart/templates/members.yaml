{{- $members := .Values.members }}
{{- $name := include "coord.fullname" . }}
{{- $own := list $ "member" }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "coord.metadata" $own | nindent 2 }}
  annotations:
    coord/pod-checksum: {{ include "coord.memberPod" . | sha256sum | quote }}
    {{- if (.Values.restore).from }}
    coord/restored-member: {{ include "coord.restoredMember" . }}
    coord/restore-job: {{ include "coord.restoreJob" . }}
    {{- end }}
spec:
  serviceName: {{ $name }}-members
  replicas: {{ include "coord.replicas" . }}
  minReadySeconds: {{ dig "minReadySeconds" 15 $members }}
  # No member is ready before the others run. Updates still go one by one.
  podManagementPolicy: Parallel
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Retain, whenScaled: Retain}
  selector:
    matchLabels:
      {{- include "coord.selector" $own | nindent 6 }}
  template:
    {{- include "coord.memberPod" . | nindent 4 }}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        {{- include "coord.claim" $members.storage | nindent 8 }}
---
# Names for all members: they must find each other before they are ready.
apiVersion: v1
kind: Service
metadata:
  {{- include "coord.metadata" (list $ "members") | nindent 2 }}
  {{- if include "coord.preloads" . }}
  annotations:
    coord/preload: "true"
  {{- end }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    {{- include "coord.selector" $own | nindent 4 }}
  ports:
    - {name: peer, port: 7411}
    - {name: client, port: 7412}
---
# The members that are ready, for clients.
apiVersion: v1
kind: Service
metadata:
  {{- include "coord.metadata" $own | nindent 2 }}
spec:
  selector:
    {{- include "coord.selector" $own | nindent 4 }}
  ports:
    - {name: client, port: 7412}
    {{- if .Values.gateway.enabled }}
    - {name: etcd, port: 2379}
    {{- end }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "coord.metadata" $own | nindent 2 }}
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      {{- include "coord.selector" $own | nindent 6 }}

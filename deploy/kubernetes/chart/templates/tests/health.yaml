{{- $settings := pick .Values.console "resources" "nodeSelector" "tolerations" "affinity" }}
apiVersion: v1
kind: Pod
metadata:
  {{- include "coord.metadata" (list $ "test") | nindent 2 }}
  annotations:
    helm.sh/hook: test
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  {{- include "coord.pod" (list $ $settings) | nindent 2 }}
  restartPolicy: Never
  containers:
    - name: health
      {{- include "coord.container" (list $ $settings) | nindent 6 }}
      command: [coord, health, --timeout=60]
      env:
        {{- include "coord.clientEnv" (list $ "viewer") | nindent 8 }}
      volumeMounts:
        {{- include "coord.mounts" (list $ $settings "client" "viewer") | nindent 8 }}
  volumes:
    {{- include "coord.volumes" (list $ $settings "client" "viewer") | nindent 4 }}

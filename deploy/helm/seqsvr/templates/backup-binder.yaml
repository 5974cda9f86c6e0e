{{- /* The spec of the Job below. A Job cannot change, so its name has a digest of this. */ -}}
{{- define "seqsvr.binderSpec" -}}
template:
  metadata:
    {{- include "seqsvr.podMetadata" (list . "backup" (include "seqsvr.backupLabels" .) dict) | nindent 4 }}
  spec:
    {{- include "seqsvr.pod" (list . "backup") | nindent 4 }}
    restartPolicy: Never
    containers:
      - name: binder
        {{- include "seqsvr.container" (list . "backup") | nindent 8 }}
        command: ['true']
        resources:
          requests: { cpu: 10m, memory: 16Mi }
          limits: { memory: 64Mi }
        volumeMounts:
          - { name: backup, mountPath: /backup }
    volumes:
      - name: backup
        persistentVolumeClaim: { claimName: {{ include "seqsvr.backupClaim" . }} }
{{- end }}

{{- if and .Values.backup.enabled (not .Values.backup.existingClaim) (not .Values.seqctl.mountBackups) }}
{{- $spec := include "seqsvr.binderSpec" . }}
# Most storage binds a claim only once a pod uses it. Without this pod, `--wait` would last until the first backup.
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "seqsvr.metadata" (list . (print "bind-" (sha256sum $spec | trunc 6))) | nindent 2 }}
spec:
  {{- $spec | nindent 2 }}
{{- end }}

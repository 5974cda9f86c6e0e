{{- if .Values.backup.enabled }}
{{- $hasTls := ne .Values.tls.mode "none" }}
{{- if not .Values.backup.existingClaim }}
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  {{- include "seqsvr.metadata" (list . "backup") | nindent 2 }}
  annotations: { helm.sh/resource-policy: keep }
spec:
  {{- include "seqsvr.claim" .Values.backup.storage | nindent 2 }}
{{- end }}
---
# Watch for failed backups with the KubeJobFailed alert of kube-state-metrics.
# No node exporter reads a metrics file here.
apiVersion: batch/v1
kind: CronJob
metadata:
  {{- include "seqsvr.metadata" (list . "backup") | nindent 2 }}
spec:
  schedule: {{ squote .Values.backup.schedule }}
  {{- if .Values.store.maintenance }}
  suspend: true
  {{- end }}
  concurrencyPolicy: Forbid
  startingDeadlineSeconds: 600
  successfulJobsHistoryLimit: 1
  failedJobsHistoryLimit: 3
  jobTemplate:
    spec:
      backoffLimit: 3
      activeDeadlineSeconds: 900
      template:
        metadata:
          # The network policies admit operators.
          {{- include "seqsvr.podMetadata" (list . "backup" (include "seqsvr.backupLabels" .) dict) | nindent 10 }}
        spec:
          {{- include "seqsvr.pod" (list . "backup") | nindent 10 }}
          restartPolicy: Never
          {{- if .Values.seqctl.mountBackups }}
          # Only one machine at a time can mount the volume.
          affinity:
            podAffinity:
              requiredDuringSchedulingIgnoredDuringExecution:
                - topologyKey: kubernetes.io/hostname
                  labelSelector:
                    matchLabels: { app.kubernetes.io/component: seqctl, {{ include "seqsvr.releaseLabels" . }} }
          {{- end }}
          containers:
            - name: backup
              {{- include "seqsvr.container" (list . "backup") | nindent 14 }}
              args: [snapshot, schedule, --dir, /backup, --every, 1h, --keep, '{{ .Values.backup.keep }}',
                     --once, --timeout, 5m]
              env:
                {{- include "seqsvr.seqctlEnv" . | nindent 16 }}
              resources:
                requests: { cpu: 100m, memory: 128Mi }
                limits: { memory: 512Mi }
              volumeMounts:
                - { name: backup, mountPath: /backup }
                - { name: tmp, mountPath: /tmp }
                {{- if $hasTls }}
                - { name: tls, mountPath: /etc/seqsvr-tls, readOnly: true }
                {{- end }}
          volumes:
            - name: backup
              persistentVolumeClaim: { claimName: {{ include "seqsvr.backupClaim" . }} }
            - name: tmp
              emptyDir: {}
            {{- if $hasTls }}
            {{- include "seqsvr.tlsVolume" (list . "tls" "admin") | nindent 12 }}
            {{- end }}
{{- end }}

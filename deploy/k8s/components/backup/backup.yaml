# Generated from deploy/helm/seqsvr by scripts/chart-copies.ts.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: backup
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests: { storage: 8Gi }
---
# Watch for failed backups with the KubeJobFailed alert of kube-state-metrics.
# No node exporter reads a metrics file here.
apiVersion: batch/v1
kind: CronJob
metadata:
  name: backup
spec:
  schedule: '17 * * * *'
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
          labels: { app.kubernetes.io/name: seqsvr-backup, seqsvr/role: operator }
        spec:
          serviceAccountName: seqsvr
          automountServiceAccountToken: false
          enableServiceLinks: false
          securityContext:
            runAsNonRoot: true
            runAsUser: 65532
            runAsGroup: 65532
            fsGroup: 65532
            fsGroupChangePolicy: OnRootMismatch
            seccompProfile: { type: RuntimeDefault }
          restartPolicy: Never
          containers:
            - name: backup
              image: seqsvr
              securityContext:
                allowPrivilegeEscalation: false
                readOnlyRootFilesystem: true
                capabilities: { drop: [ALL] }
              args: [snapshot, schedule, --dir, /backup, --every, 1h, --keep, '48',
                     --once, --timeout, 5m]
              env:
                - { name: SEQSVR_ENDPOINTS, value: 'store-0.store:7071,store-1.store:7071,store-2.store:7071' }
              resources:
                requests: { cpu: 100m, memory: 128Mi }
                limits: { memory: 512Mi }
              volumeMounts:
                - { name: backup, mountPath: /backup }
                - { name: tmp, mountPath: /tmp }
          volumes:
            - name: backup
              persistentVolumeClaim: { claimName: backup }
            - name: tmp
              emptyDir: {}

{{- $labels := printf
  "{ app.kubernetes.io/name: seqsvr, app.kubernetes.io/component: seqctl, seqsvr/role: operator, %s }"
  (include "seqsvr.releaseLabels" .) }}
{{- $hasTls := ne .Values.tls.mode "none" -}}
# A place to run seqctl that outlives restarts of the nodes:
#   kubectl exec deploy/{{ include "seqsvr.name" . }}-seqctl -- seqctl cluster status
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "seqsvr.metadata" (list . "seqctl") | nindent 2 }}
  labels: {{ $labels }}
spec:
  replicas: 1
  selector:
    matchLabels: {{ $labels }}
  template:
    metadata:
      {{- include "seqsvr.podMetadata" (list . "seqctl" $labels dict) | nindent 6 }}
    spec:
      {{- include "seqsvr.pod" (list . "seqctl") | nindent 6 }}
      containers:
        - name: seqctl
          {{- include "seqsvr.container" (list . "seqctl") | nindent 10 }}
          {{- include "seqsvr.idle" . | nindent 10 }}
          env:
            {{- include "seqsvr.seqctlEnv" . | nindent 12 }}
          resources:
            requests: { cpu: 10m, memory: 64Mi }
            limits: { memory: 512Mi }
          volumeMounts:
            - { name: tmp, mountPath: /tmp }
            {{- if $hasTls }}
            - { name: tls, mountPath: /etc/seqsvr-tls, readOnly: true }
            {{- end }}
            {{- if .Values.seqctl.mountBackups }}
            - { name: backup, mountPath: /backup }
            {{- end }}
      volumes:
        - name: tmp
          emptyDir: {}
        {{- if $hasTls }}
        {{- include "seqsvr.tlsVolume" (list . "tls" "admin") | nindent 8 }}
        {{- end }}
        {{- if .Values.seqctl.mountBackups }}
        - name: backup
          persistentVolumeClaim: { claimName: {{ include "seqsvr.backupClaim" . }} }
        {{- end }}

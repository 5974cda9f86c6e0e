{{- if .Values.gateway.replicas }}
{{- $gateway := list . "gateway" }}
{{- $config := include "seqsvr.gatewayConfig" . }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "seqsvr.configMap" $gateway }}
  namespace: {{ quote .Release.Namespace }}
data:
  gateway.yaml: |
    {{- $config | nindent 4 }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "seqsvr.metadata" $gateway | nindent 2 }}
  labels: {{ include "seqsvr.labels" $gateway }}
spec:
  replicas: {{ .Values.gateway.replicas }}
  # A gateway stops only once its successor is ready, so a bad config or image stops at the first pod.
  strategy:
    type: RollingUpdate
    rollingUpdate: { maxUnavailable: 0, maxSurge: 1 }
  minReadySeconds: 5
  selector:
    matchLabels: {{ include "seqsvr.labels" $gateway }}
  template:
    {{- include "seqsvr.nodeTemplate" (append $gateway $config) | nindent 4 }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "seqsvr.metadata" $gateway | nindent 2 }}
  {{- with .Values.gateway.service.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.gateway.service.type }}
  {{- with .Values.gateway.service.externalTrafficPolicy }}
  externalTrafficPolicy: {{ . }}
  {{- end }}
  selector: {{ include "seqsvr.labels" $gateway }}
  ports:
    {{- include "seqsvr.servicePorts" . }}
{{- end }}

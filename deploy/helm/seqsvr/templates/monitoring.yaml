{{- if .Values.monitoring.enabled }}
{{- range $component := list "store" "alloc" "gateway" }}
{{- if (get $.Values $component).replicas }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  {{- include "seqsvr.metadata" (list $ $component) | nindent 2 }}
  {{- with $.Values.monitoring.labels }}
  labels: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  selector:
    matchLabels: {{ include "seqsvr.labels" (list $ $component) }}
  podMetricsEndpoints:
    - port: admin
      interval: {{ $.Values.monitoring.interval }}
      {{- if ne $.Values.tls.mode "none" }}
      {{- $secret := include "seqsvr.secret" (list $ "monitor") }}
      scheme: https
      tlsConfig:
        # Prometheus dials the pod's IP address, which no certificate lists. Every node's certificate lists localhost.
        serverName: localhost
        {{- with get $.Values.tls.trustBundles "callers" }}
        ca: { configMap: { name: {{ quote . }}, key: ca.crt } }
        {{- else }}
        ca: { secret: { name: {{ $secret }}, key: ca.crt } }
        {{- end }}
        cert: { secret: { name: {{ $secret }}, key: tls.crt } }
        keySecret: { name: {{ $secret }}, key: tls.key }
      {{- end }}
      relabelings:
        - { targetLabel: job, replacement: seqsvr-{{ $component }} }
        - { targetLabel: set, replacement: {{ $.Values.monitoring.set
            | default (printf "%s/%s" $.Release.Namespace $.Release.Name) | squote }} }
        - { targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name] }
{{- end }}
{{- end }}
{{- if .Values.monitoring.rules }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  {{- include "seqsvr.metadata" (list . "") | nindent 2 }}
  {{- with .Values.monitoring.labels }}
  labels: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  groups:
    {{- range list "recording" "alerts" }}
    {{- ($.Files.Get (printf "rules/%s.yml" .) | fromYaml).groups | toYaml | nindent 4 }}
    {{- end }}
{{- end }}
{{- end }}

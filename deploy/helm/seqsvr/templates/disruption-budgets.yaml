{{- range $component := list "store" "alloc" "gateway" }}
{{- if (get $.Values $component).replicas }}
---
# A drain of machines evicts one of these pods at a time, and no ready one while another is down.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "seqsvr.metadata" (list $ $component) | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{ include "seqsvr.labels" (list $ $component) }}
{{- end }}
{{- end }}

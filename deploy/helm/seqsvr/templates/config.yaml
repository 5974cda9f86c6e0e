{{- $name := include "seqsvr.name" . }}
{{- $initial := include "seqsvr.initialStores" . | int }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "seqsvr.configMap" (list . "store") }}
  namespace: {{ quote .Release.Namespace }}
data:
  {{- range until (int .Values.store.replicas) }}
  {{ $name }}-store-{{ . }}.yaml: |
    {{- include "seqsvr.storeConfig" (list $ . $initial) | nindent 4 }}
  {{- end }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "seqsvr.configMap" (list . "alloc") }}
  namespace: {{ quote .Release.Namespace }}
data:
  {{- range until (int .Values.alloc.replicas) }}
  {{ $name }}-alloc-{{ . }}.yaml: |
    {{- include "seqsvr.allocConfig" (list $ .) | nindent 4 }}
  {{- end }}

# DNS names for individual pods, published even while a pod is not ready. Stores must connect to become ready,
# and a draining AllocSvr still hands off its counters.
apiVersion: v1
kind: Service
metadata:
  {{- include "seqsvr.metadata" (list . "store") | nindent 2 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{ include "seqsvr.labels" (list . "store") }}
  ports:
    - { name: client, port: 7071, targetPort: client }
    - { name: peer, port: 7081, targetPort: peer }
---
apiVersion: v1
kind: Service
metadata:
  {{- include "seqsvr.metadata" (list . "alloc") | nindent 2 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{ include "seqsvr.labels" (list . "alloc") }}
  ports:
    - { name: client, port: 7091, targetPort: client }
---
# The entry point for clients: any ready AllocSvr. Node clients then dial each AllocSvr at its advertised address.
apiVersion: v1
kind: Service
metadata:
  {{- include "seqsvr.metadata" (list . "") | nindent 2 }}
spec:
  selector: {{ include "seqsvr.labels" (list . "alloc") }}
  ports:
    {{- include "seqsvr.servicePorts" . }}

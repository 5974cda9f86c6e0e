# Generated from deploy/helm/seqsvr by scripts/chart-copies.ts.
# DNS names for individual pods, published even while a pod is not ready. Stores must connect to become ready,
# and a draining AllocSvr still hands off its counters.
apiVersion: v1
kind: Service
metadata:
  name: store
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: { app.kubernetes.io/name: seqsvr, app.kubernetes.io/component: store }
  ports:
    - { name: client, port: 7071, targetPort: client }
    - { name: peer, port: 7081, targetPort: peer }
---
apiVersion: v1
kind: Service
metadata:
  name: alloc
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: { app.kubernetes.io/name: seqsvr, app.kubernetes.io/component: alloc }
  ports:
    - { name: client, port: 7091, targetPort: client }
---
# The entry point for clients: any ready AllocSvr. Node clients then dial each AllocSvr at its advertised address.
apiVersion: v1
kind: Service
metadata:
  name: seqsvr
spec:
  selector: { app.kubernetes.io/name: seqsvr, app.kubernetes.io/component: alloc }
  ports:
    - { name: client, port: 7091, targetPort: client }
    - { name: http, port: 7080, targetPort: http }

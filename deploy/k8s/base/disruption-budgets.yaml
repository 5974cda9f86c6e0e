# Evict one pod at a time while machines are drained, so that the stores keep their majority.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: store
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app.kubernetes.io/name: seqsvr, app.kubernetes.io/component: store }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: alloc
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app.kubernetes.io/name: seqsvr, app.kubernetes.io/component: alloc }

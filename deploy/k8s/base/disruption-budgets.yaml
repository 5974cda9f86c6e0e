# Generated from deploy/helm/seqsvr by scripts/chart-copies.ts.
# A drain of machines evicts one of these pods at a time, and no ready one while another is down.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: store
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app.kubernetes.io/name: seqsvr, app.kubernetes.io/component: store }
---
# A drain of machines evicts one of these pods at a time, and no ready one while another is down.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: alloc
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app.kubernetes.io/name: seqsvr, app.kubernetes.io/component: alloc }

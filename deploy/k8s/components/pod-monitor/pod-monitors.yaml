# Generated from deploy/helm/seqsvr by scripts/chart-copies.ts.
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: seqsvr-store
spec:
  selector:
    matchLabels: { app.kubernetes.io/name: seqsvr, app.kubernetes.io/component: store }
  podMetricsEndpoints:
    - port: admin
      interval: 15s
      relabelings:
        - { targetLabel: job, replacement: seqsvr-store }
        - { targetLabel: set, replacement: 'main' }
        - { targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name] }
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: seqsvr-alloc
spec:
  selector:
    matchLabels: { app.kubernetes.io/name: seqsvr, app.kubernetes.io/component: alloc }
  podMetricsEndpoints:
    - port: admin
      interval: 15s
      relabelings:
        - { targetLabel: job, replacement: seqsvr-alloc }
        - { targetLabel: set, replacement: 'main' }
        - { targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name] }

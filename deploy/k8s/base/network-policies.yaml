# Generated from deploy/helm/seqsvr by scripts/chart-copies.ts.
# Denies all traffic except what is allowed below. Policies do not affect the kubelet's probes.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: default-deny
spec:
  podSelector: {}
  policyTypes: [Ingress, Egress]
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: store
spec:
  podSelector:
    matchLabels: { app.kubernetes.io/name: seqsvr, app.kubernetes.io/component: store }
  policyTypes: [Ingress]
  ingress:
    # Peers.
    - from:
        - podSelector:
            matchLabels: { app.kubernetes.io/name: seqsvr, app.kubernetes.io/component: store }
      ports:
        - { port: 7081 }
        - { port: 7071 }
    # The other nodes, and pods for operators.
    - from:
        - podSelector:
            matchLabels: { app.kubernetes.io/name: seqsvr }
        - podSelector:
            matchLabels: { seqsvr/role: operator }
      ports:
        - { port: 7071 }
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: alloc
spec:
  podSelector:
    matchLabels: { app.kubernetes.io/name: seqsvr, app.kubernetes.io/component: alloc }
  policyTypes: [Ingress]
  ingress:
    # The other nodes, for handoffs, forwarded calls and the console; operators; and clients.
    - from:
        - podSelector:
            matchLabels: { app.kubernetes.io/name: seqsvr }
        - podSelector:
            matchLabels: { seqsvr/role: operator }
        - namespaceSelector: {}
          podSelector:
            matchLabels:
              seqsvr/role: client
      ports:
        - { port: 7091 }
        - { port: 7080 }
---
# Metrics and the console, for Prometheus, operators and the other nodes.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: admin
spec:
  podSelector:
    matchLabels: { app.kubernetes.io/name: seqsvr }
  policyTypes: [Ingress]
  ingress:
    - from:
        - namespaceSelector:
            matchLabels:
              seqsvr/role: monitoring
        - podSelector:
            matchLabels: { seqsvr/role: operator }
        - podSelector:
            matchLabels: { app.kubernetes.io/name: seqsvr }
      ports:
        - { port: 7072 }
---
# Outgoing traffic: DNS and the nodes.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: egress
spec:
  podSelector: {}
  policyTypes: [Egress]
  egress:
    - to:
        - namespaceSelector:
            matchLabels:
              kubernetes.io/metadata.name: kube-system
      ports:
        - { port: 53, protocol: UDP }
        - { port: 53, protocol: TCP }
    - to:
        - podSelector:
            matchLabels: { app.kubernetes.io/name: seqsvr }

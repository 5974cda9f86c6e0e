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
    # AllocSvrs, and pods for operators.
    - from:
        - podSelector:
            matchLabels: { app.kubernetes.io/name: seqsvr, app.kubernetes.io/component: alloc }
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
    # Other AllocSvrs for handoffs, and client pods with this label in any namespace.
    - from:
        - podSelector:
            matchLabels: { app.kubernetes.io/name: seqsvr, app.kubernetes.io/component: alloc }
        - podSelector:
            matchLabels: { seqsvr/role: operator }
        - podSelector:
            matchLabels: { seqsvr/role: client }
          namespaceSelector: {}
      ports:
        - { port: 7091 }
        - { port: 7080 }
---
# Metrics, for namespaces with this label.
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
            matchLabels: { seqsvr/role: monitoring }
      ports:
        - { port: 7072 }
---
# Outgoing traffic: DNS and the other nodes.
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
            matchLabels: { kubernetes.io/metadata.name: kube-system }
      ports:
        - { port: 53, protocol: UDP }
        - { port: 53, protocol: TCP }
    - to:
        - podSelector:
            matchLabels: { app.kubernetes.io/name: seqsvr }

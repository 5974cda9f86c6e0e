{{- if .Values.networkPolicy.enabled }}
{{- $release := include "seqsvr.releaseLabels" . }}
{{- $store := include "seqsvr.labels" (list . "store") }}
{{- $nodes := printf "{ app.kubernetes.io/name: seqsvr, %s }" $release -}}
# Denies all traffic except what is allowed below. Policies do not affect the kubelet's probes.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "seqsvr.metadata" (list . "default-deny") | nindent 2 }}
spec:
  podSelector: { matchLabels: { {{ $release }} } }
  policyTypes: [Ingress, Egress]
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "seqsvr.metadata" (list . "store") | nindent 2 }}
spec:
  podSelector:
    matchLabels: {{ $store }}
  policyTypes: [Ingress]
  ingress:
    # Peers.
    - from:
        - podSelector:
            matchLabels: {{ $store }}
      ports:
        - { port: 7081 }
        - { port: 7071 }
    # The other nodes, and pods for operators.
    - from:
        - podSelector:
            matchLabels: {{ $nodes }}
        - podSelector:
            matchLabels: { seqsvr/role: operator }
      ports:
        - { port: 7071 }
{{- range $component := list "alloc" "gateway" }}
{{- if (get $.Values $component).replicas }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "seqsvr.metadata" (list $ $component) | nindent 2 }}
spec:
  podSelector:
    matchLabels: {{ include "seqsvr.labels" (list $ $component) }}
  policyTypes: [Ingress]
  ingress:
    # The other nodes, for handoffs, forwarded calls and the console; operators; and clients.
    - from:
        - podSelector:
            matchLabels: {{ $nodes }}
        - podSelector:
            matchLabels: { seqsvr/role: operator }
        {{- with $.Values.networkPolicy.clients }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      ports:
        {{- range include "seqsvr.clientPorts" $ | fromYamlArray }}
        - { port: {{ .port }} }
        {{- end }}
{{- end }}
{{- end }}
---
# Metrics and the console, for Prometheus, operators and the other nodes.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "seqsvr.metadata" (list . "admin") | nindent 2 }}
spec:
  podSelector:
    matchLabels: {{ $nodes }}
  policyTypes: [Ingress]
  ingress:
    - from:
        {{- with .Values.networkPolicy.monitoring }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
        - podSelector:
            matchLabels: { seqsvr/role: operator }
        - podSelector:
            matchLabels: {{ $nodes }}
      ports:
        - { port: 7072 }
---
# Outgoing traffic: DNS and the nodes.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "seqsvr.metadata" (list . "egress") | nindent 2 }}
spec:
  podSelector: { matchLabels: { {{ $release }} } }
  policyTypes: [Egress]
  egress:
    - to:
        {{- toYaml .Values.networkPolicy.dns | nindent 8 }}
      ports:
        - { port: 53, protocol: UDP }
        - { port: 53, protocol: TCP }
    {{- if .Values.openShift }}
    - to:
        - namespaceSelector:
            matchLabels: { kubernetes.io/metadata.name: openshift-dns }
      ports:
        - { port: 5353, protocol: UDP }
        - { port: 5353, protocol: TCP }
    {{- end }}
    - to:
        - podSelector:
            matchLabels: {{ $nodes }}
    {{- with .Values.networkPolicy.extraEgress }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
{{- end }}

{{- /* Takes a dict: `root` is $, `kind` names the Secret, `issuer` is callers or peers,
       and `hosts` is empty for a caller. */ -}}
{{- define "seqsvr.certificate" }}
{{- $ := .root }}
{{- $addresses := list }}
{{- $names := list }}
{{- range .hosts }}
{{- if regexMatch "^[0-9.]+$|:" . }}
{{- $addresses = append $addresses . }}
{{- else }}
{{- $names = append $names . }}
{{- end }}
{{- end }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  {{- include "seqsvr.metadata" (list $ .kind) | nindent 2 }}
spec:
  secretName: {{ include "seqsvr.secret" (list $ .kind) }}
  issuerRef: {{ get $.Values.tls.issuers .issuer
    | default (dict "name" (printf "%s-%s" (include "seqsvr.name" $) .issuer)) | toJson }}
  commonName: {{ .name }}
  uris: ['seqsvr://{{ .role }}/{{ .name }}']
  {{- if .hosts }}
  dnsNames: {{ append $names "localhost" | uniq | toJson }}
  ipAddresses: {{ append $addresses "127.0.0.1" | uniq | toJson }}
  {{- end }}
  usages: [digital signature, client auth{{ if .hosts }}, server auth{{ end }}]
  privateKey: { algorithm: ECDSA, size: 256, rotationPolicy: Always }
{{- end }}

{{- if eq .Values.tls.mode "cert-manager" }}
{{- $name := include "seqsvr.name" . }}
{{- range $root := list "callers" "peers" }}
{{- if not (get $.Values.tls.issuers $root) }}
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  {{- include "seqsvr.metadata" (list $ (print $root "-root")) | nindent 2 }}
spec:
  selfSigned: {}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  {{- include "seqsvr.metadata" (list $ (print $root "-root")) | nindent 2 }}
spec:
  isCA: true
  secretName: {{ $name }}-{{ $root }}-root
  issuerRef: { name: {{ $name }}-{{ $root }}-root }
  commonName: {{ $name }}-{{ $root }}
  duration: 87600h
  # A renewed root keeps its key, so that the certificates it has signed stay valid.
  privateKey: { algorithm: ECDSA, size: 256, rotationPolicy: Never }
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  {{- include "seqsvr.metadata" (list $ $root) | nindent 2 }}
spec:
  ca: { secretName: {{ $name }}-{{ $root }}-root }
{{- end }}
{{- end }}

{{- $suffixes := list "" (print "." .Release.Namespace) (print "." .Release.Namespace ".svc")
  (print "." (include "seqsvr.domain" .)) }}
{{- $entry := list }}
{{- $gateway := .Values.gateway.hosts | default list }}
{{- with .Values.gateway.advertise }}
{{- $gateway = append $gateway (regexReplaceAll ":[0-9]+$" . "" | trimAll "[]") }}
{{- end }}
{{- range $suffixes }}
{{- $entry = append $entry (print $name .) }}
{{- $gateway = append $gateway (print $name "-gateway" .) }}
{{- end }}

{{- range until (int .Values.store.replicas) }}
{{- $store := dict "root" $ "role" "store" "name" (printf "%s-store-%d" $name .)
  "hosts" (list (include "seqsvr.host" (list $ "store" .))) }}
{{- include "seqsvr.certificate" (merge (dict "kind" (printf "store-%d" .) "issuer" "callers") $store) }}
{{- include "seqsvr.certificate" (merge (dict "kind" (printf "store-peer-%d" .) "issuer" "peers") $store) }}
{{- end }}
{{- range until (int .Values.alloc.replicas) }}
{{- $hosts := prepend $entry (include "seqsvr.host" (list $ "alloc" .)) }}
{{- include "seqsvr.certificate" (dict "root" $ "kind" (printf "alloc-%d" .) "issuer" "callers"
  "role" "alloc" "name" (printf "%s-alloc-%d" $name .) "hosts" $hosts) }}
{{- end }}
{{- if .Values.gateway.replicas }}
{{- include "seqsvr.certificate" (dict "root" . "kind" "gateway" "issuer" "callers"
  "role" "gateway" "name" (print $name "-gateway") "hosts" $gateway) }}
{{- end }}
{{- include "seqsvr.certificate" (dict "root" . "kind" "admin" "issuer" "callers" "role" "admin" "name" "seqctl") }}
{{- if .Values.monitoring.enabled }}
{{- include "seqsvr.certificate" (dict "root" . "kind" "monitor" "issuer" "callers"
  "role" "monitor" "name" "prometheus") }}
{{- end }}
{{- end }}

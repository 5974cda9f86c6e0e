{{/* The prefix of all names. */}}
{{- define "seqsvr.name" -}}
{{ contains "seqsvr" .Release.Name | ternary .Release.Name (printf "%s-seqsvr" .Release.Name) }}
{{- end }}

{{/* What follows the name of a Service in its DNS name. */}}
{{- define "seqsvr.domain" -}}
{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{/* The DNS name of a pod. Takes (list $ COMPONENT ORDINAL). */}}
{{- define "seqsvr.host" -}}
{{- $set := printf "%s-%s" (include "seqsvr.name" (first .)) (index . 1) -}}
{{ $set }}-{{ index . 2 }}.{{ $set }}.{{ include "seqsvr.domain" (first .) }}
{{- end }}

{{/* The client addresses of the stores, separated by commas. Three are enough to find the others. */}}
{{- define "seqsvr.endpoints" -}}
{{- range $ordinal := until (min 3 .Values.store.replicas | int) -}}
{{ if $ordinal }},{{ end }}{{ include "seqsvr.host" (list $ "store" $ordinal) }}:7071
{{- end -}}
{{- end }}

{{/* The labels of every pod of this release, as the entries of a flow mapping. */}}
{{- define "seqsvr.releaseLabels" -}}
app.kubernetes.io/part-of: seqsvr, app.kubernetes.io/instance: {{ quote .Release.Name }}
{{- end }}

{{/* The labels of one component. Takes (list $ COMPONENT). */}}
{{- define "seqsvr.labels" -}}
{{- $release := include "seqsvr.releaseLabels" (first .) -}}
{ app.kubernetes.io/name: seqsvr, app.kubernetes.io/component: {{ last . }}, {{ $release }} }
{{- end }}

{{/* The name and namespace of an object. Takes (list $ SUFFIX). */}}
{{- define "seqsvr.metadata" -}}
name: {{ include "seqsvr.name" (first .) }}{{ with last . }}-{{ . }}{{ end }}
namespace: {{ quote (first .).Release.Namespace }}
{{- end }}

{{/* The cluster id and store counts of the running release, as YAML.
     Empty at an install and under `helm template`. */}}
{{- define "seqsvr.installed" -}}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace (printf "%s-store" (include "seqsvr.name" .)) -}}
{{ merge (dict "replicas" .spec.replicas) (first .spec.volumeClaimTemplates).metadata.annotations | toYaml }}
{{- end -}}
{{- end }}

{{- define "seqsvr.initialStores" -}}
{{ .Values.store.initialReplicas | default (get (include "seqsvr.installed" . | fromYaml) "seqsvr/initial-stores")
  | default .Values.store.replicas }}
{{- end }}

{{/*
The name of a role's ConfigMap. Takes (list $ COMPONENT). It depends on the values that must never change, so an
upgrade that the API server refuses because of them leaves the files of the running pods as they are.
*/}}
{{- define "seqsvr.configMap" -}}
{{- $ := first . -}}
{{- $digest := print $.Values.clusterId (include "seqsvr.initialStores" $) | sha256sum | trunc 8 -}}
{{ include "seqsvr.name" $ }}-{{ last . }}-config-{{ $digest }}
{{- end }}

{{/* The Secret with a certificate. Takes (list $ KIND), where KIND is a key of `tls.secrets`. */}}
{{- define "seqsvr.secret" -}}
{{- $ := first . -}}
{{- $own := eq $.Values.tls.mode "secret" | ternary (get $.Values.tls.secrets (last .)) "" -}}
{{ $own | default (printf "%s-%s-tls" (include "seqsvr.name" $) (last .)) }}
{{- end }}

{{- define "seqsvr.backupLabels" -}}
{ app.kubernetes.io/name: seqsvr-backup, seqsvr/role: operator, {{ include "seqsvr.releaseLabels" . }} }
{{- end }}

{{- define "seqsvr.backupClaim" -}}
{{ .Values.backup.existingClaim | default (printf "%s-backup" (include "seqsvr.name" .)) }}
{{- end }}

{{/* The spec of a volume claim. Takes a `storage` value. */}}
{{- define "seqsvr.claim" -}}
accessModes: [ReadWriteOnce]
{{- with .className }}
storageClassName: {{ quote . }}
{{- end }}
resources:
  requests: { storage: {{ .size }} }
{{- end }}

{{/* The `ports` of a Service for clients. A mesh would take the name `http` for plaintext, unless it is told. */}}
{{- define "seqsvr.servicePorts" -}}
{{- $protocol := eq .Values.tls.mode "none" | ternary "" ", appProtocol: tcp" }}
{{- range include "seqsvr.clientPorts" . | fromYamlArray }}
    - { name: {{ .name }}, port: {{ .port }}, targetPort: {{ .name }}{{ $protocol }} }
{{- end }}
{{- end }}

{{/* The ports on which AllocSvrs and gateways serve clients, as YAML. */}}
{{- define "seqsvr.clientPorts" -}}
- { name: client, port: 7091 }
- { name: http, port: 7080 }
{{- if .Values.redis.enabled }}
- { name: redis, port: 6379 }
{{- end }}
{{- end }}

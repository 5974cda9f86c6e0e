{{/* The config file of a store. Takes (list $ ORDINAL INITIAL_STORES). */}}
{{- define "seqsvr.storeConfig" -}}
{{- $ := first . }}
{{- $ordinal := index . 1 }}
{{- $initial := last . }}
{{- $name := include "seqsvr.name" $ }}
{{- $pod := printf "%s-store-%d" $name $ordinal }}
{{- $joins := ge $ordinal $initial }}
{{- range $.Values.store.join }}{{ $joins = or $joins (eq (int .) $ordinal) }}{{ end -}}
# The StoreSvr in pod {{ $pod }}. Every key is explained in deploy/config/store.yaml.
role: store
name: {{ $pod }}
cluster: '{{ $.Values.clusterId }}'
{{- if $joins }}
join: true
advertise: {{ include "seqsvr.host" (list $ "store" $ordinal) }}:7071
peerAdvertise: {{ include "seqsvr.host" (list $ "store" $ordinal) }}:7081
{{- else }}
nodeId: {{ add1 $ordinal }}
{{- end }}
dataDir: /var/lib/seqsvr/data
listen: 0.0.0.0:7071
peerListen: 0.0.0.0:7081
members:
  {{- range until $initial }}
  {{- $host := include "seqsvr.host" (list $ "store" .) }}
  - { id: {{ add1 . }}, name: {{ $name }}-store-{{ . }}, peerAddress: '{{ $host }}:7081', address: '{{ $host }}:7071' }
  {{- end }}
{{ include "seqsvr.commonConfig" (list $ "store" $pod) }}
{{- end }}

{{/* The config file of an AllocSvr. Takes (list $ ORDINAL). */}}
{{- define "seqsvr.allocConfig" -}}
{{- $ := first . }}
{{- $pod := printf "%s-alloc-%d" (include "seqsvr.name" $) (last .) -}}
# The AllocSvr in pod {{ $pod }}. Every key is explained in deploy/config/alloc.yaml.
role: alloc
name: {{ $pod }}
cluster: '{{ $.Values.clusterId }}'
listen: 0.0.0.0:7091
advertise: {{ include "seqsvr.host" (list $ "alloc" (last .)) }}:7091
stores: ['{{ include "seqsvr.endpoints" $ | replace "," "', '" }}']
dataDir: /var/lib/seqsvr/data
{{ include "seqsvr.commonConfig" (list $ "alloc" $pod) }}
{{- end }}

{{/* The config file of all gateways. */}}
{{- define "seqsvr.gatewayConfig" -}}
{{- $name := printf "%s-gateway" (include "seqsvr.name" .) -}}
role: gateway
name: {{ $name }}
cluster: '{{ .Values.clusterId }}'
listen: 0.0.0.0:7091
advertise: {{ .Values.gateway.advertise | default (printf "%s.%s:7091" $name (include "seqsvr.domain" .)) | squote }}
endpoints: ['{{ include "seqsvr.endpoints" . | replace "," "', '" }}']
{{ include "seqsvr.commonConfig" (list . "gateway" "tls") }}
{{- end }}

{{/* The end of every config file. Takes (list $ COMPONENT FILE), where FILE.crt is the node's certificate. */}}
{{- define "seqsvr.commonConfig" -}}
{{- $ := first . }}
{{- $component := index . 1 }}
{{- $file := last . }}
{{- if ne $component "store" -}}
httpListen: 0.0.0.0:7080
{{ if $.Values.redis.enabled -}}
redisListen: 0.0.0.0:6379
{{ end }}
{{- end -}}
adminListen: 0.0.0.0:7072
{{- if eq $.Values.tls.mode "none" }}
# Only the network policies protect these ports.
insecure: true
{{- else }}
tls:
  ca: /etc/seqsvr-tls/ca.crt
  cert: /etc/seqsvr-tls/{{ $file }}.crt
  key: /etc/seqsvr-tls/{{ $file }}.key
  {{- if $.Values.tls.tokensSecret }}
  tokens: /etc/seqsvr-tokens/tokens
  {{- end }}
  {{- if eq $component "store" }}
  peer:
    ca: /etc/seqsvr-peer-tls/ca.crt
    cert: /etc/seqsvr-peer-tls/{{ $file }}.crt
    key: /etc/seqsvr-peer-tls/{{ $file }}.key
  {{- end }}
{{- end }}
{{- with (get $.Values $component).config }}
{{ toYaml . }}
{{- end }}
{{- end }}

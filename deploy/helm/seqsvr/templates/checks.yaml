{{- /* The rules that values.schema.json cannot state, or cannot explain. */ -}}
{{- $id := .Values.clusterId | default "" }}
{{- if not (regexMatch "^[0-9a-f]{32}$" $id) }}
{{- fail (printf
  (print "clusterId must be 32 lower-case hex digits, got '%s': "
    "generate it once with `openssl rand -hex 16`, and keep it in your values")
  $id) }}
{{- end }}
{{- $examples := list "0123456789abcdef0123456789abcdef" "00112233445566778899aabbccddeeff"
  "83b1c47a09e24b7e9c2f8a1b4d6e7f90"
  "b1f4a7c09d2e4f6185c3d7e9a0b2c4d6" "5f0e8c1d7a3b4e6f9c2d1a0b8e7f6c5d" "5e95f6c0d3a14b7e9c2f8a1b4d6e7f90" }}
{{- if or (has $id $examples) (eq $id (repeat 32 (trunc 1 $id))) }}
{{- fail (printf "clusterId must be your own, got the example %s: generate it with `openssl rand -hex 16`" $id) }}
{{- end }}

{{- $initial := include "seqsvr.initialStores" . }}
{{- with include "seqsvr.installed" . | fromYaml }}
{{- if ne $id (get . "seqsvr/cluster-id") }}
{{- fail (printf "clusterId cannot change: the release has %s, got %s" (get . "seqsvr/cluster-id") $id) }}
{{- end }}
{{- if ne $initial (get . "seqsvr/initial-stores") }}
{{- fail (printf
  "store.initialReplicas cannot change: the release has %s, got %s"
  (get . "seqsvr/initial-stores") $initial) }}
{{- end }}
{{- if le (mul 2 $.Values.store.replicas) (int .replicas) }}
{{- fail (printf
  (print "store.replicas must be a majority of the %v running stores, got %v: "
    "if you have removed the other members, run `kubectl scale` first")
  .replicas $.Values.store.replicas) }}
{{- end }}
{{- end }}
{{- if le (mul 2 .Values.store.replicas) (int $initial) }}
{{- fail (printf
  "store.replicas must be a majority of the %s initial stores, got %v"
  $initial .Values.store.replicas) }}
{{- end }}
{{- range .Values.store.join }}
{{- if ge (int .) (int $.Values.store.replicas) }}
{{- fail (printf "store.join must list ordinals below store.replicas (%v), got %v" $.Values.store.replicas .) }}
{{- end }}
{{- end }}

{{- /* A CronJob's name has at most 52 characters, and the longest suffix has 7. */}}
{{- $name := include "seqsvr.name" . }}
{{- if not (regexMatch "^[a-z][a-z0-9-]{0,44}$" $name) }}
{{- fail (printf
  "the release name must give a prefix of at most 45 letters, digits and dashes that begins with a letter, got '%s'"
  $name) }}
{{- end }}

{{- $reserved := list "role" "name" "cluster" "join" "nodeId" "members" "stores" "endpoints" "dataDir" "workers"
  "insecure" "tls" }}
{{- range $component := list "store" "alloc" "gateway" }}
{{- range $key, $_ := (get $.Values $component).config }}
{{- if or (has $key $reserved) (regexMatch "([lL]isten|[aA]dvertise)$" $key) }}
{{- fail (printf "%s.config must not set '%s', which the chart controls" $component $key) }}
{{- end }}
{{- end }}
{{- end }}

{{- if and .Values.tls.tokensSecret (eq .Values.tls.mode "none") }}
{{- fail "tls.tokensSecret needs TLS, got tls.mode 'none'" }}
{{- end }}
{{- if and .Values.seqctl.mountBackups (not (or .Values.backup.enabled .Values.backup.existingClaim)) }}
{{- fail "seqctl.mountBackups needs backup.enabled or backup.existingClaim, got neither" }}
{{- end }}
{{- if and (compact (values .Values.tls.trustBundles)) (ne .Values.tls.mode "cert-manager") }}
{{- fail (printf "tls.trustBundles needs tls.mode 'cert-manager', got '%s'" .Values.tls.mode) }}
{{- end }}
{{- if and .Values.gateway.service.externalTrafficPolicy (eq .Values.gateway.service.type "ClusterIP") }}
{{- fail "gateway.service.externalTrafficPolicy needs the type NodePort or LoadBalancer, got ClusterIP" }}
{{- end }}

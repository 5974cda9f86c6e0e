{{/* What the spec of every pod begins with. Takes (list $ COMPONENT). */}}
{{- define "seqsvr.pod" -}}
{{- $ := first . }}
{{- $values := get $.Values (last .) -}}
serviceAccountName: {{ include "seqsvr.name" $ }}
automountServiceAccountToken: false
enableServiceLinks: false
securityContext:
  runAsNonRoot: true
  {{- if not $.Values.openShift }}
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  {{- end }}
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: { type: RuntimeDefault }
{{- with $.Values.image.pullSecrets }}
imagePullSecrets: {{- toYaml . | nindent 2 }}
{{- end }}
{{- range $key := list "nodeSelector" "tolerations" "priorityClassName" }}
{{- with get $values $key }}
{{ $key }}: {{ toJson . }}
{{- end }}
{{- end }}
{{- end }}

{{/* The metadata of a pod. Takes (list $ COMPONENT LABELS ANNOTATIONS), where LABELS is a flow mapping. */}}
{{- define "seqsvr.podMetadata" -}}
{{- $values := get (first .).Values (index . 1) }}
{{- $labels := index . 2 }}
{{- with $values.podLabels }}{{ $labels = merge (fromYaml $labels) . | toJson }}{{ end -}}
labels: {{ $labels }}
{{- with merge (last .) ($values.podAnnotations | default dict) }}
annotations: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{/* What every container has. Takes (list $ COMPONENT). */}}
{{- define "seqsvr.container" -}}
{{- $ := first . -}}
image: {{ $.Values.image.repository }}:{{ (get $.Values (last .)).imageTag
  | default $.Values.image.tag | default $.Chart.AppVersion }}
{{- with $.Values.image.pullPolicy }}
imagePullPolicy: {{ . }}
{{- end }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: { drop: [ALL] }
{{- end }}

{{/* A command that waits for SIGTERM. Process 1 ignores a signal unless it has a handler. */}}
{{- define "seqsvr.idle" -}}
command: [node, -e, "process.on('SIGTERM', () => process.exit()); setInterval(() => {}, 3600000)"]
{{- end }}

{{/* The variables that connect seqctl to the stores. */}}
{{- define "seqsvr.seqctlEnv" -}}
- { name: SEQSVR_ENDPOINTS, value: '{{ include "seqsvr.endpoints" . }}' }
{{- if ne .Values.tls.mode "none" }}
- { name: SEQSVR_CA, value: /etc/seqsvr-tls/ca.crt }
- { name: SEQSVR_CERT, value: /etc/seqsvr-tls/tls.crt }
- { name: SEQSVR_KEY, value: /etc/seqsvr-tls/tls.key }
{{- end }}
{{- end }}

{{/*
A volume with certificates. Takes (list $ VOLUME KIND). Mode 288 is 0440, which lets the pod's group read.
cert-manager writes one Secret for each pod. The volume also lists those of pods that do not exist yet, so that
scaling leaves the pod template as it is. A trust bundle replaces the one root that cert-manager adds.
*/}}
{{- define "seqsvr.tlsVolume" -}}
{{- $ := first . }}
{{- $kind := last . }}
{{- $allocSlots := mul 16 (div (add $.Values.alloc.replicas 15) 16) }}
{{- $slots := get (dict "store" 5 "store-peer" 5 "alloc" $allocSlots) $kind }}
{{- $bundle := get $.Values.tls.trustBundles (eq $kind "store-peer" | ternary "peers" "callers") -}}
- name: {{ index . 1 }}
  {{- if and (or $slots $bundle) (eq $.Values.tls.mode "cert-manager") }}
  projected:
    defaultMode: 288
    sources:
      {{- with $bundle }}
      - configMap:
          name: {{ quote . }}
          items: [{ key: ca.crt, path: ca.crt }]
      {{- end }}
      {{- if not $slots }}
      - secret:
          name: {{ include "seqsvr.secret" (list $ $kind) }}
          optional: false
          items: [{ key: tls.crt, path: tls.crt }, { key: tls.key, path: tls.key }]
      {{- end }}
      {{- range until (int $slots) }}
      {{- $pod := printf "%s-%s-%d" (include "seqsvr.name" $) (trimSuffix "-peer" $kind) . }}
      - secret:
          name: {{ include "seqsvr.secret" (list $ (printf "%s-%d" $kind .)) }}
          optional: {{ ne . 0 }}
          items:
            - { key: tls.crt, path: {{ $pod }}.crt }
            - { key: tls.key, path: {{ $pod }}.key }
            {{- if and (eq . 0) (not $bundle) }}
            - { key: ca.crt, path: ca.crt }
            {{- end }}
      {{- end }}
  {{- else }}
  secret: { secretName: {{ include "seqsvr.secret" (list $ $kind) }}, defaultMode: 288 }
  {{- end }}
{{- end }}

{{/* The pod template of a store, an AllocSvr or a gateway.
     Takes (list $ COMPONENT FILE), where FILE is a config file. */}}
{{- define "seqsvr.nodeTemplate" -}}
{{- $ := first . }}
{{- $component := index . 1 }}
{{- $values := get $.Values $component }}
{{- $labels := include "seqsvr.labels" (list $ $component) }}
{{- $isStore := eq $component "store" }}
{{- $isGateway := eq $component "gateway" }}
{{- $hasTls := ne $.Values.tls.mode "none" }}
{{- $isRequired := eq $values.spread "required" }}
{{- $graceSeconds := $.Values.store.terminationGracePeriodSeconds
  | required "store.terminationGracePeriodSeconds must be set" | int }}
{{- $scheme := $hasTls | ternary ", scheme: HTTPS" "" -}}
metadata:
  {{- include "seqsvr.podMetadata" (list $ $component $labels (dict "checksum/config" (last . | sha256sum)))
    | nindent 2 }}
spec:
  {{- include "seqsvr.pod" (list $ $component) | nindent 2 }}
  {{- if $isStore }}
  # A store keeps voting after its deletion while another is unhealthy. Keep SEQSVR_GRACE_SECONDS equal to this.
  terminationGracePeriodSeconds: {{ $graceSeconds }}
  {{- else }}
  terminationGracePeriodSeconds: 60
  {{- end }}
  affinity:
    podAntiAffinity:
      {{- /* A gateway's successor starts before it stops, and may need its machine. */}}
      {{- if and (ne $values.spread "preferred") (not $isGateway) }}
      requiredDuringSchedulingIgnoredDuringExecution:
        - topologyKey: kubernetes.io/hostname
          labelSelector:
            matchLabels: {{ $labels }}
      {{- else }}
      preferredDuringSchedulingIgnoredDuringExecution:
        - weight: 100
          podAffinityTerm:
            topologyKey: kubernetes.io/hostname
            labelSelector:
              matchLabels: {{ $labels }}
      {{- end }}
  topologySpreadConstraints:
    - maxSkew: 1
      topologyKey: topology.kubernetes.io/zone
      whenUnsatisfiable: {{ $isRequired | ternary "DoNotSchedule" "ScheduleAnyway" }}
      labelSelector:
        matchLabels: {{ $labels }}
  containers:
    - name: {{ $component }}
      {{- include "seqsvr.container" (list $ $component) | nindent 6 }}
      env:
        - name: POD_NAME
          valueFrom: { fieldRef: { fieldPath: metadata.name } }
        - { name: SEQSVR_CONFIG, value: /etc/seqsvr/{{ $isGateway | ternary "gateway" "$(POD_NAME)" }}.yaml }
        {{- if $isStore }}
        - { name: SEQSVR_HOLD_STOP, value: 'true' }
        - { name: SEQSVR_GRACE_SECONDS, value: '{{ $graceSeconds }}' }
        {{- else if not $isGateway }}
        # The grace period, less 5 s for the preStop hook and 5 s to exit.
        - { name: SEQSVR_STOP_TIMEOUT, value: 50s }
        {{- end }}
      ports:
        {{- if $isStore }}
        - { name: client, containerPort: 7071 }
        - { name: peer, containerPort: 7081 }
        {{- else }}
        {{- range include "seqsvr.clientPorts" $ | fromYamlArray }}
        - { name: {{ .name }}, containerPort: {{ .port }} }
        {{- end }}
        {{- end }}
        - { name: admin, containerPort: 7072 }
      {{- if $values.maintenance }}
      {{- include "seqsvr.idle" $ | nindent 6 }}
      {{- else }}
      args: [start]
      startupProbe:
        httpGet: { path: /livez, port: admin{{ $scheme }} }
        periodSeconds: 2
        failureThreshold: 60
        terminationGracePeriodSeconds: 60
      # Checks only this process, so that a failure elsewhere never restarts the pod.
      livenessProbe:
        httpGet: { path: /livez, port: admin{{ $scheme }} }
        periodSeconds: 10
        timeoutSeconds: 5
        failureThreshold: 3
        terminationGracePeriodSeconds: 60
      readinessProbe:
        httpGet: { path: {{ $isStore | ternary "'/readyz?caught-up'" "/readyz" }}, port: admin{{ $scheme }} }
        periodSeconds: 5
        timeoutSeconds: 2
        failureThreshold: 2
      lifecycle:
        preStop:
          {{- if $isStore }}
          # Waits while the quorum needs the store, and then transfers its leadership.
          exec: { command: [node, /opt/seqsvr/deploy/hand-over.mjs] }
          {{- else }}
          # Serves until the Services have dropped the pod.
          exec: { command: [sleep, '5'] }
          {{- end }}
      {{- end }}
      # Set no CPU limit, because leases keep running out while a process is throttled.
      resources: {{- toYaml $values.resources | nindent 8 }}
      volumeMounts:
        - { name: config, mountPath: /etc/seqsvr, readOnly: true }
        {{- if not $isGateway }}
        - { name: data, mountPath: /var/lib/seqsvr }
        {{- end }}
        - { name: tmp, mountPath: /tmp }
        {{- if $hasTls }}
        - { name: tls, mountPath: /etc/seqsvr-tls, readOnly: true }
        {{- if $isStore }}
        - { name: peer-tls, mountPath: /etc/seqsvr-peer-tls, readOnly: true }
        {{- end }}
        {{- if $.Values.tls.tokensSecret }}
        - { name: tokens, mountPath: /etc/seqsvr-tokens, readOnly: true }
        {{- end }}
        {{- end }}
  volumes:
    - name: config
      configMap: { name: {{ include "seqsvr.configMap" (list $ $component) }} }
    - name: tmp
      emptyDir: {}
    {{- if $hasTls }}
    {{- include "seqsvr.tlsVolume" (list $ "tls" $component) | nindent 4 }}
    {{- if $isStore }}
    {{- include "seqsvr.tlsVolume" (list $ "peer-tls" "store-peer") | nindent 4 }}
    {{- end }}
    {{- with $.Values.tls.tokensSecret }}
    - name: tokens
      secret: { secretName: {{ quote . }}, defaultMode: 288 }
    {{- end }}
    {{- end }}
{{- end }}

{{/*
The StatefulSet of the stores or the AllocSvrs. Takes (list $ COMPONENT). The checksum covers only the settings that
all pods share, so a store that joins leaves the others up to date.
*/}}
{{- define "seqsvr.statefulSet" -}}
{{- $ := first . }}
{{- $component := last . }}
{{- $values := get $.Values $component -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "seqsvr.metadata" . | nindent 2 }}
  labels: {{ include "seqsvr.labels" . }}
spec:
  serviceName: {{ include "seqsvr.name" $ }}-{{ $component }}
  replicas: {{ $values.replicas }}
  # No pod may wait for another: bootstrap needs every store, and a store is ready only with a majority.
  podManagementPolicy: Parallel
  updateStrategy:
    {{- if or (eq (toString $.Values.updateStrategy) "OnDelete") $values.maintenance }}
    type: OnDelete
    {{- else }}
    type: RollingUpdate
    rollingUpdate: { partition: 0 }
    {{- end }}
  minReadySeconds: 10
  selector:
    matchLabels: {{ include "seqsvr.labels" . }}
  template:
    {{- include "seqsvr.nodeTemplate" (list $ $component (include "seqsvr.commonConfig" (list $ $component "POD")))
      | nindent 4 }}
  volumeClaimTemplates:
    - metadata:
        name: data
        {{- /* Claim templates are immutable, so the API server refuses a change of these values,
               whoever renders the chart. */}}
        {{- $initial := include "seqsvr.initialStores" $ }}
        annotations: { seqsvr/cluster-id: '{{ $.Values.clusterId }}', seqsvr/initial-stores: '{{ $initial }}' }
      spec:
        {{- include "seqsvr.claim" $values.storage | nindent 8 }}
{{- end }}

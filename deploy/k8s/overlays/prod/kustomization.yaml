# TLS, backups, five AllocSvrs, and stores on separate machines in three zones.
# Set your registry and version in `images` and your cluster id in config, and run ../tls/secrets.sh with ALLOCS=5.
# Every machine needs the label topology.kubernetes.io/zone. Without it, remove the patch with DoNotSchedule.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: seqsvr
resources: [../tls-backup]
components: [../../components/pod-monitor]
images:
  - { name: seqsvr, newName: registry.example.net/seqsvr, newTag: 0.13.0 }
replicas:
  - { name: alloc, count: 5 }
configMapGenerator:
  - name: store-config
    behavior: replace
    files: [config/store-0.yaml, config/store-1.yaml, config/store-2.yaml]
  - name: alloc-config
    behavior: merge
    files: [config/alloc-3.yaml, config/alloc-4.yaml]
patches:
  # Prometheus dials the pod's IP address, which no certificate lists. Every node's certificate lists localhost.
  - target: { kind: PodMonitor }
    patch: |
      - { op: add, path: /spec/podMetricsEndpoints/0/scheme, value: https }
      - op: add
        path: /spec/podMetricsEndpoints/0/tlsConfig
        value:
          serverName: localhost
          ca: { secret: { name: monitor-tls, key: ca.crt } }
          cert: { secret: { name: monitor-tls, key: tls.crt } }
          keySecret: { name: monitor-tls, key: tls.key }
  # If two stores shared a machine, its failure would lose the majority.
  - target: { kind: StatefulSet, name: store }
    patch: |
      - op: replace
        path: /spec/template/spec/affinity
        value:
          podAntiAffinity:
            requiredDuringSchedulingIgnoredDuringExecution:
              - topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: { app.kubernetes.io/name: seqsvr, app.kubernetes.io/component: store }
      - op: replace
        path: /spec/template/spec/topologySpreadConstraints/0/whenUnsatisfiable
        value: DoNotSchedule
      - op: replace
        path: /spec/template/spec/containers/0/resources
        value: { requests: { cpu: "1", memory: 512Mi }, limits: { memory: 2Gi } }
      - op: replace
        path: /spec/volumeClaimTemplates/0/spec/resources/requests/storage
        value: 20Gi
  # An AllocSvr's memory grows with the number of counters in use: see docs/operations/sizing.md.
  - target: { kind: StatefulSet, name: alloc }
    patch: |
      - op: replace
        path: /spec/template/spec/containers/0/resources
        value: { requests: { cpu: "2", memory: 2Gi }, limits: { memory: 4Gi } }

# Three StoreSvrs and three AllocSvrs. Do not set namePrefix or nameSuffix: pods find each other by StatefulSet name.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: seqsvr
resources:
  - namespace.yaml
  - service-account.yaml
  - store.yaml
  - alloc.yaml
  - seqctl.yaml
  - services.yaml
  - disruption-budgets.yaml
  - network-policies.yaml
# One file per pod. The names of the ConfigMaps include a hash, so a changed file rolls the pods of its role.
configMapGenerator:
  - name: store-config
    files: [config/store-0.yaml, config/store-1.yaml, config/store-2.yaml]
  - name: alloc-config
    files: [config/alloc-0.yaml, config/alloc-1.yaml, config/alloc-2.yaml]
labels:
  - pairs: { app.kubernetes.io/part-of: seqsvr }

# A cluster for kind or minikube. It uses a locally built image and little memory, and fits on one machine.
#   kubectl apply -k deploy/k8s/overlays/dev
#   kubectl -n seqsvr exec -it deployment/seqctl -- seqctl cluster create   # the first time only
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: seqsvr
resources: [../../base]
images:
  - { name: seqsvr, newName: seqsvr, newTag: local }
replicas:
  - { name: alloc, count: 2 }
patches:
  - target: { kind: StatefulSet }
    patch: |
      - op: add
        path: /spec/template/spec/containers/0/imagePullPolicy
        value: IfNotPresent
      - op: replace
        path: /spec/template/spec/containers/0/resources
        value: { requests: { cpu: 50m, memory: 128Mi }, limits: { memory: 512Mi } }
      - op: replace
        path: /spec/volumeClaimTemplates/0/spec/resources/requests/storage
        value: 256Mi

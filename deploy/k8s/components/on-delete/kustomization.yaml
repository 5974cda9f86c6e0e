# Stores and AllocSvrs are replaced only when their pods are deleted. Run deploy/rollout.sh after each apply.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
  - target: { kind: StatefulSet }
    patch: |
      - { op: replace, path: /spec/updateStrategy, value: { type: OnDelete } }

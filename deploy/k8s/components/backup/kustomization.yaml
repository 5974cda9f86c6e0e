# Saves and verifies a snapshot every hour, on its own volume.
# Copy them off-site and rehearse a restore (docs/operations/backups.md).
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources: [backup.yaml]

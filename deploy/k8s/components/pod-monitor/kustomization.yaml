# Makes the Prometheus operator scrape every pod, with the jobs and labels that deploy/prometheus and deploy/grafana
# expect.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources: [pod-monitors.yaml]

# Prometheus for the compose file, and a model: jobs and labels are those that the rules and the dashboard ask for.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files: [recording.yml, alerts.yml]

# With TLS each job also needs: scheme: https, and a certificate of role monitor
# (`seqctl cert create-client --role monitor --name prometheus`) as
#   tls_config: { ca_file: ca.crt, cert_file: prometheus.crt, key_file: prometheus.key }
scrape_configs:
  - job_name: seqsvr-store
    static_configs:
      - targets: ['store-1:7072', 'store-2:7072', 'store-3:7072']
        labels: { set: main }

  - job_name: seqsvr-alloc
    static_configs:
      - targets: ['alloc-1:7072', 'alloc-2:7072', 'alloc-3:7072']
        labels: { set: main }

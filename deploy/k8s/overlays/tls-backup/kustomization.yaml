# The overlay `tls` with hourly backups.
# Set your cluster id in ../tls/config, and create the Secrets with ../tls/secrets.sh.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: seqsvr
resources: [../tls]
components: [../../components/backup]
patches:
  - target: { kind: CronJob, name: backup }
    patch: |
      apiVersion: batch/v1
      kind: CronJob
      metadata: { name: backup }
      spec:
        jobTemplate:
          spec:
            template:
              spec:
                containers:
                  - name: backup
                    env:
                      - { name: SEQSVR_CA, value: /etc/seqsvr-tls/ca.crt }
                      - { name: SEQSVR_CERT, value: /etc/seqsvr-tls/tls.crt }
                      - { name: SEQSVR_KEY, value: /etc/seqsvr-tls/tls.key }
                    volumeMounts:
                      - { name: tls, mountPath: /etc/seqsvr-tls, readOnly: true }
                volumes:
                  - { name: tls, secret: { secretName: admin-tls, defaultMode: 288 } }

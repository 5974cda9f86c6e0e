# Enables TLS on every port, mounts the Secrets from secrets.sh and probes over HTTPS.
# Run `kubectl apply -k deploy/k8s/overlays/tls`, then secrets.sh, and follow its instructions.
# Pods wait for their Secrets, and a new cluster for `seqctl cluster create`.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: seqsvr
resources: [../../base]
configMapGenerator:
  - name: store-config
    behavior: replace
    files: [config/store-0.yaml, config/store-1.yaml, config/store-2.yaml]
  - name: alloc-config
    behavior: replace
    files: [config/alloc-0.yaml, config/alloc-1.yaml, config/alloc-2.yaml]
patches:
  # The kubelet presents no certificate and does not verify the node's.
  - target: { kind: StatefulSet }
    patch: |
      - { op: add, path: /spec/template/spec/containers/0/startupProbe/httpGet/scheme, value: HTTPS }
      - { op: add, path: /spec/template/spec/containers/0/livenessProbe/httpGet/scheme, value: HTTPS }
      - { op: add, path: /spec/template/spec/containers/0/readinessProbe/httpGet/scheme, value: HTTPS }
      - op: add
        path: /spec/template/spec/containers/0/volumeMounts/-
        value: { name: tls, mountPath: /etc/seqsvr-tls, readOnly: true }
  # 288 is mode 0440, which lets the pod's group read.
  # Avoid subPath: such a mount would not receive renewed certificates.
  - target: { kind: StatefulSet, name: store }
    patch: |
      - op: add
        path: /spec/template/spec/containers/0/volumeMounts/-
        value: { name: peer-tls, mountPath: /etc/seqsvr-peer-tls, readOnly: true }
      - op: add
        path: /spec/template/spec/volumes/-
        value: { name: tls, secret: { secretName: store-tls, defaultMode: 288 } }
      - op: add
        path: /spec/template/spec/volumes/-
        value: { name: peer-tls, secret: { secretName: store-peer-tls, defaultMode: 288 } }
  - target: { kind: StatefulSet, name: alloc }
    patch: |
      - op: add
        path: /spec/template/spec/volumes/-
        value: { name: tls, secret: { secretName: alloc-tls, defaultMode: 288 } }
  - target: { kind: Deployment, name: seqctl }
    patch: |
      - op: add
        path: /spec/template/spec/containers/0/env/-
        value: { name: SEQSVR_CA, value: /etc/seqsvr-tls/ca.crt }
      - op: add
        path: /spec/template/spec/containers/0/env/-
        value: { name: SEQSVR_CERT, value: /etc/seqsvr-tls/tls.crt }
      - op: add
        path: /spec/template/spec/containers/0/env/-
        value: { name: SEQSVR_KEY, value: /etc/seqsvr-tls/tls.key }
      - op: add
        path: /spec/template/spec/containers/0/volumeMounts/-
        value: { name: tls, mountPath: /etc/seqsvr-tls, readOnly: true }
      - op: add
        path: /spec/template/spec/volumes/-
        value: { name: tls, secret: { secretName: admin-tls, defaultMode: 288 } }
  # A mesh would take the port named `http` for plaintext.
  - target: { kind: Service, name: seqsvr }
    patch: |
      - { op: add, path: /spec/ports/1/appProtocol, value: tcp }

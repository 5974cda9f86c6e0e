# Generated from deploy/helm/seqsvr by scripts/chart-copies.ts.
# A place to run seqctl that outlives restarts of the nodes:
#   kubectl exec deploy/seqctl -- seqctl cluster status
apiVersion: apps/v1
kind: Deployment
metadata:
  name: seqctl
  labels: { app.kubernetes.io/name: seqsvr, app.kubernetes.io/component: seqctl, seqsvr/role: operator }
spec:
  replicas: 1
  selector:
    matchLabels: { app.kubernetes.io/name: seqsvr, app.kubernetes.io/component: seqctl, seqsvr/role: operator }
  template:
    metadata:
      labels: { app.kubernetes.io/name: seqsvr, app.kubernetes.io/component: seqctl, seqsvr/role: operator }
    spec:
      serviceAccountName: seqsvr
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      containers:
        - name: seqctl
          image: seqsvr
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          command: [node, -e, "process.on('SIGTERM', () => process.exit()); setInterval(() => {}, 3600000)"]
          env:
            - { name: SEQSVR_ENDPOINTS, value: 'store-0.store:7071,store-1.store:7071,store-2.store:7071' }
          resources:
            requests: { cpu: 10m, memory: 64Mi }
            limits: { memory: 512Mi }
          volumeMounts:
            - { name: tmp, mountPath: /tmp }
      volumes:
        - name: tmp
          emptyDir: {}

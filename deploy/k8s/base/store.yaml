# Generated from deploy/helm/seqsvr by scripts/chart-copies.ts.
# A store's identity and data belong to its ordinal. Raising `replicas` does not add a member:
# see docs/operations/kubernetes.md.
# A deleted pod resumes from its volume. If the volume is lost, the store must join as a new member.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: store
  labels: { app.kubernetes.io/name: seqsvr, app.kubernetes.io/component: store }
spec:
  serviceName: store
  replicas: 3
  # No pod may wait for another: bootstrap needs every store, and a store is ready only with a majority.
  podManagementPolicy: Parallel
  updateStrategy:
    type: RollingUpdate
    rollingUpdate: { partition: 0 }
  minReadySeconds: 10
  selector:
    matchLabels: { app.kubernetes.io/name: seqsvr, app.kubernetes.io/component: store }
  template:
    metadata:
      labels: { app.kubernetes.io/name: seqsvr, app.kubernetes.io/component: store }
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
      # A store keeps voting after its deletion while another is unhealthy. Keep SEQSVR_GRACE_SECONDS equal to this.
      terminationGracePeriodSeconds: 86400
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: { app.kubernetes.io/name: seqsvr, app.kubernetes.io/component: store }
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: { app.kubernetes.io/name: seqsvr, app.kubernetes.io/component: store }
      containers:
        - name: store
          image: seqsvr
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          env:
            - name: POD_NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - { name: SEQSVR_CONFIG, value: /etc/seqsvr/$(POD_NAME).yaml }
            - { name: SEQSVR_HOLD_STOP, value: 'true' }
            - { name: SEQSVR_GRACE_SECONDS, value: '86400' }
          ports:
            - { name: client, containerPort: 7071 }
            - { name: peer, containerPort: 7081 }
            - { name: admin, containerPort: 7072 }
          args: [start]
          startupProbe:
            httpGet: { path: /livez, port: admin }
            periodSeconds: 2
            failureThreshold: 60
            terminationGracePeriodSeconds: 60
          # Checks only this process, so that a failure elsewhere never restarts the pod.
          livenessProbe:
            httpGet: { path: /livez, port: admin }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 3
            terminationGracePeriodSeconds: 60
          readinessProbe:
            httpGet: { path: '/readyz?caught-up', port: admin }
            periodSeconds: 5
            timeoutSeconds: 2
            failureThreshold: 2
          lifecycle:
            preStop:
              # Waits while the quorum needs the store, and then transfers its leadership.
              exec: { command: [node, /opt/seqsvr/deploy/hand-over.mjs] }
          # Set no CPU limit, because leases keep running out while a process is throttled.
          resources:
            limits:
              memory: 1Gi
            requests:
              cpu: 500m
              memory: 256Mi
          volumeMounts:
            - { name: config, mountPath: /etc/seqsvr, readOnly: true }
            - { name: data, mountPath: /var/lib/seqsvr }
            - { name: tmp, mountPath: /tmp }
      volumes:
        - name: config
          configMap: { name: store-config }
        - name: tmp
          emptyDir: {}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: { storage: 8Gi }

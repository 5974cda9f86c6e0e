# Generated from deploy/helm/seqsvr by scripts/chart-copies.ts.
# AllocSvrs are a StatefulSet because each needs a stable name, its own address and a directory for its counters.
# There is no preStop hook, because SIGTERM drains the node within 20 s.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: alloc
  labels: { app.kubernetes.io/name: seqsvr, app.kubernetes.io/component: alloc }
spec:
  serviceName: alloc
  replicas: 3
  # No pod may wait for another: bootstrap needs every store, and a store is ready only with a majority.
  podManagementPolicy: Parallel
  updateStrategy:
    type: RollingUpdate
    rollingUpdate: { partition: 0 }
  minReadySeconds: 10
  selector:
    matchLabels: { app.kubernetes.io/name: seqsvr, app.kubernetes.io/component: alloc }
  template:
    metadata:
      labels: { app.kubernetes.io/name: seqsvr, app.kubernetes.io/component: alloc }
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
      terminationGracePeriodSeconds: 60
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: { app.kubernetes.io/name: seqsvr, app.kubernetes.io/component: alloc }
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: { app.kubernetes.io/name: seqsvr, app.kubernetes.io/component: alloc }
      containers:
        - name: alloc
          image: seqsvr
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          env:
            - name: POD_NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - { name: SEQSVR_CONFIG, value: /etc/seqsvr/$(POD_NAME).yaml }
            # The grace period, less 5 s for the preStop hook and 5 s to exit.
            - { name: SEQSVR_STOP_TIMEOUT, value: 50s }
          ports:
            - { name: client, containerPort: 7091 }
            - { name: http, containerPort: 7080 }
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
            httpGet: { path: /readyz, port: admin }
            periodSeconds: 5
            timeoutSeconds: 2
            failureThreshold: 2
          lifecycle:
            preStop:
              # Serves until the Services have dropped the pod.
              exec: { command: [sleep, '5'] }
          # Set no CPU limit, because leases keep running out while a process is throttled.
          resources:
            limits:
              memory: 2Gi
            requests:
              cpu: "1"
              memory: 512Mi
          volumeMounts:
            - { name: config, mountPath: /etc/seqsvr, readOnly: true }
            - { name: data, mountPath: /var/lib/seqsvr }
            - { name: tmp, mountPath: /tmp }
      volumes:
        - name: config
          configMap: { name: alloc-config }
        - name: tmp
          emptyDir: {}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: { storage: 1Gi }

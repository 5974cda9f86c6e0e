# A StoreSvr's identity and data belong to its ordinal. Raising `replicas` does not add a member: see docs/changes.md.
# A deleted pod resumes from its volume. If the volume is lost, the store must join as a new member.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: store
  labels: { app.kubernetes.io/name: seqsvr, app.kubernetes.io/component: store }
spec:
  serviceName: store
  replicas: 3
  # Start all pods together, because bootstrap needs every store. Updates still replace one pod at a time.
  podManagementPolicy: Parallel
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
      terminationGracePeriodSeconds: 60
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      # Prefer separate machines and zones. The prod overlay requires them for stores.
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
          args: [start]
          env:
            - name: POD_NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - { name: SEQSVR_CONFIG, value: /etc/seqsvr/$(POD_NAME).yaml }
          ports:
            - { name: client, containerPort: 7071 }
            - { name: peer, containerPort: 7081 }
            - { name: admin, containerPort: 7072 }
          startupProbe:
            httpGet: { path: /livez, port: admin }
            periodSeconds: 2
            failureThreshold: 60
          # Checks only this process, so that a failure elsewhere never restarts the pod.
          livenessProbe:
            httpGet: { path: /livez, port: admin }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 3
          readinessProbe:
            httpGet: { path: /readyz, port: admin }
            periodSeconds: 5
            timeoutSeconds: 2
            failureThreshold: 2
          # Transfers leadership before the store receives SIGTERM.
          lifecycle:
            preStop:
              exec: { command: [node, /opt/seqsvr/deploy/hand-over.mjs] }
          # There is no CPU limit, because leases keep running out while a process is throttled.
          resources:
            requests: { cpu: 500m, memory: 256Mi }
            limits: { memory: 1Gi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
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

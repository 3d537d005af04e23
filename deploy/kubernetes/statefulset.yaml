# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0

apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: deucalion
spec:
  serviceName: deucalion-nodes
  replicas: 3
  # Start all pods in parallel, because no pod becomes ready alone, either at bootstrap or after a
  # full outage.
  podManagementPolicy: Parallel
  # With an explicit partition, a broken pod that is deleted during an update gets the new template.
  updateStrategy: {type: RollingUpdate, rollingUpdate: {partition: 0}}
  selector:
    matchLabels: {app.kubernetes.io/name: deucalion}
  template:
    metadata:
      labels: {app.kubernetes.io/name: deucalion, app.kubernetes.io/instance: deucalion, app.kubernetes.io/component: deucalion}
    spec:
      serviceAccountName: deucalion
      automountServiceAccountToken: true
      # A deleted pod keeps running while the quorum needs it. The last 90 s are for its shutdown.
      terminationGracePeriodSeconds: 600
      securityContext:
        runAsNonRoot: true
        runAsUser: 65534
        runAsGroup: 65534
        fsGroup: 65534
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          # Two nodes on one machine would fail together and break the quorum.
          requiredDuringSchedulingIgnoredDuringExecution:
          - topologyKey: kubernetes.io/hostname
            labelSelector:
              matchLabels: {app.kubernetes.io/name: deucalion, app.kubernetes.io/instance: deucalion, app.kubernetes.io/component: deucalion}
      topologySpreadConstraints:
      - maxSkew: 1
        topologyKey: topology.kubernetes.io/zone
        whenUnsatisfiable: ScheduleAnyway
        labelSelector:
          matchLabels: {app.kubernetes.io/name: deucalion, app.kubernetes.io/instance: deucalion, app.kubernetes.io/component: deucalion}
      containers:
      - name: deucalion
        image: deucalion
        args:
        - --config.file=/etc/deucalion/prometheus.yml
        - --config.auto-reload
        - --storage.tsdb.path=/data/deucalion # a subdirectory, to avoid lost+found
        - --node.id=$(POD_NAME)
        - --cluster.advertise-address=[$(POD_IP)]:9190 # IPv6 needs the brackets, and IPv4 accepts them
        - --cluster.key-secret=deucalion
        - --cluster.bootstrap-expect=3
        - --cluster.peer=deucalion-nodes:9190
        - --cluster.kubernetes # keeps the last pod in the Service, and the quorum in updates and scaling
        env:
        - name: POD_NAME
          valueFrom: {fieldRef: {fieldPath: metadata.name}}
        - name: POD_IP
          valueFrom: {fieldRef: {fieldPath: status.podIP}}
        - {name: DEUCALION_RESTART, value: exit} # only a new container gets the startup probe's patience
        ports:
        - {name: http, containerPort: 9090}
        - {name: cluster, containerPort: 9190}
        # A starting node passes /-/healthy for as long as it makes progress.
        startupProbe:
          httpGet: {path: /-/healthy, port: http}
          periodSeconds: 5
          failureThreshold: 720
        # Liveness must not use /-/ready: a restart would not help a node that has no leader, for
        # example.
        livenessProbe:
          httpGet: {path: /-/healthy, port: http}
          periodSeconds: 10
          timeoutSeconds: 5
          failureThreshold: 6
          terminationGracePeriodSeconds: 130 # a hung process must not get the grace period of the pod
        readinessProbe:
          httpGet: {path: /-/ready, port: http}
          periodSeconds: 1
          timeoutSeconds: 1
          failureThreshold: 2
        securityContext:
          allowPrivilegeEscalation: false
          readOnlyRootFilesystem: true
          capabilities: {drop: [ALL]}
        resources:
          requests: {cpu: "1", memory: 2Gi}
          limits: {memory: 4Gi} # GOMEMLIMIT is derived from this limit
        volumeMounts:
        - {name: data, mountPath: /data}
        - {name: config, mountPath: /etc/deucalion, readOnly: true}
      volumes:
      - name: config
        configMap: {name: deucalion}
  volumeClaimTemplates:
  # The API server adds the version and the kind, so Argo CD would see a difference without them.
  - apiVersion: v1
    kind: PersistentVolumeClaim
    metadata:
      name: data
    spec:
      accessModes: [ReadWriteOnce]
      resources:
        requests: {storage: 50Gi}

# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0

{{- $web := include "deucalion.web" . | fromYaml }}
{{- if and $web.tlsSecret (not $web.configSecret) }}
{{- fail "web.tlsSecret needs web.configSecret, whose web.yml enables TLS" }}
{{- end }}
{{- $scheme := ternary ", scheme: HTTPS" "" (not (empty $web.tlsSecret)) }}
{{- $prefix := include "deucalion.routePrefix" . }}
{{- if eq (int .Values.replicas) 1 }}
{{- if gt (lookup "apps/v1" "StatefulSet" .Release.Namespace .Release.Name | dig "status" "replicas" 0 | int) 1 }}
{{- fail (printf "replicas=1 would stop all pods at once and leave the last one without a quorum; first run \"kubectl scale statefulset/%s --replicas=1\" and wait until the other pods are gone" .Release.Name) }}
{{- end }}
{{- end }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ .Release.Name }}
  labels: {app.kubernetes.io/name: {{ .Release.Name }}}
spec:
  serviceName: {{ .Release.Name }}-nodes
  replicas: {{ .Values.replicas }}
  # Start all pods in parallel, because no pod becomes ready alone, either at bootstrap or after a
  # full outage.
  podManagementPolicy: Parallel
  # With an explicit partition, a broken pod that is deleted during an update gets the new template.
  updateStrategy: {type: RollingUpdate, rollingUpdate: {partition: 0}}
  selector:
    matchLabels: {app.kubernetes.io/name: {{ .Release.Name }}}
  template:
    metadata:
      labels: {app.kubernetes.io/name: {{ .Release.Name }}}
      {{- with index .Values "podAnnotations" }}
      annotations: {{ toJson . }}
      {{- end }}
    spec:
      serviceAccountName: {{ .Release.Name }}
      # A deleted pod keeps running while the quorum needs it. The last 90 s are for its shutdown.
      terminationGracePeriodSeconds: {{ index .Values "terminationGracePeriodSeconds" | default 600 | int }}
      securityContext: {{ include "deucalion.override" (list . "podSecurityContext") }}
      affinity: {{ include "deucalion.override" (list . "affinity") }}
      {{- with index .Values "nodeSelector" }}
      nodeSelector: {{ toJson . }}
      {{- end }}
      {{- with index .Values "tolerations" }}
      tolerations: {{ toJson . }}
      {{- end }}
      {{- with index .Values "imagePullSecrets" }}
      imagePullSecrets: {{ toJson . }}
      {{- end }}
      topologySpreadConstraints:
      - maxSkew: 1
        topologyKey: topology.kubernetes.io/zone
        whenUnsatisfiable: ScheduleAnyway
        labelSelector:
          matchLabels: {app.kubernetes.io/name: {{ .Release.Name }}}
      containers:
      - name: deucalion
        image: "{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
        args:
        - --config.file=/etc/deucalion/prometheus.yml
        - --config.auto-reload
        - --storage.tsdb.path=/data/deucalion # a subdirectory, to avoid lost+found
        - --node.id=$(POD_NAME)
        - --cluster.advertise-address=[$(POD_IP)]:9190 # IPv6 needs the brackets, and IPv4 accepts them
        - --cluster.key-secret={{ .Values.keySecret | default .Release.Name }}
        # Further pods join the first three. The number of replicas here would make scaling restart
        # every pod.
        - --cluster.bootstrap-expect={{ min 3 (.Values.replicas | default 3) }}
        - --cluster.peer={{ .Release.Name }}-nodes:9190
        {{- $extraArgs := .Values.extraArgs | default list }}
        {{- if not (or (has "--cluster.kubernetes" $extraArgs) (has "--no-cluster.kubernetes" $extraArgs)) }}
        - --cluster.kubernetes # keeps the last pod in the Service, and the quorum in updates and scaling
        {{- end }}
        {{- with .Values.retention }}
        - --storage.tsdb.retention.time={{ . }}
        {{- end }}
        {{- if .Values.objstore }}
        - --objstore.config-file=/etc/objstore/objstore.yml
        {{- end }}
        {{- if $web.configSecret }}
        - --web.config.file=/etc/web/web.yml
        {{- if not (has "--web.public-health-checks" $extraArgs) }}
        - --web.public-health-checks
        {{- end }}
        {{- end }}
        {{- if $web.roles }}
        - --web.roles.file=/etc/deucalion/roles.yml
        {{- end }}
        {{- range .Values.extraArgs }}
        - {{ . | quote }}
        {{- end }}
        env:
        - name: POD_NAME
          valueFrom: {fieldRef: {fieldPath: metadata.name}}
        - name: POD_IP
          valueFrom: {fieldRef: {fieldPath: status.podIP}}
        {{- range index .Values "env" }}
        - {{ toJson . }}
        {{- end }}
        {{- with index .Values "envFrom" }}
        envFrom: {{ toJson . }}
        {{- end }}
        ports:
        - {name: http, containerPort: 9090}
        - {name: cluster, containerPort: 9190}
        # The process stops listening soon after SIGTERM, so wait until the pod has been removed
        # from the endpoints. The sleep action needs Kubernetes 1.30; the image has no shell to run
        # sleep.
        lifecycle: {preStop: {sleep: {seconds: 5}}}
        # The node listens only after it has verified both snapshots and loaded the newest. After
        # corruption, this reads all data, and an interrupted start begins from scratch. One hour is
        # enough for 180 GB at 50 MB/s; allow more time for more data.
        startupProbe:
          httpGet: {path: {{ print $prefix "/-/healthy" | quote }}, port: http{{ $scheme }}}
          periodSeconds: 5
          failureThreshold: 720
        # Liveness must not use /-/ready: a restart would not help a node that has no leader, for
        # example.
        livenessProbe:
          httpGet: {path: {{ print $prefix "/-/healthy" | quote }}, port: http{{ $scheme }}}
          periodSeconds: 10
          timeoutSeconds: 5
          failureThreshold: 6
          terminationGracePeriodSeconds: 130 # a hung process must not get the grace period of the pod
        readinessProbe:
          httpGet: {path: {{ print $prefix "/-/ready" | quote }}, port: http{{ $scheme }}}
          periodSeconds: 1
          timeoutSeconds: 1
          failureThreshold: 2
        securityContext: {{ include "deucalion.override" (list . "securityContext") }}
        resources: {{ toJson .Values.resources }}
        volumeMounts:
        - {name: data, mountPath: /data}
        - {name: config, mountPath: /etc/deucalion, readOnly: true}
        {{- if .Values.objstore }}
        - {name: objstore, mountPath: /etc/objstore, readOnly: true}
        {{- end }}
        {{- if $web.configSecret }}
        - {name: web, mountPath: /etc/web, readOnly: true}
        {{- end }}
        {{- if $web.tlsSecret }}
        - {name: tls, mountPath: /etc/tls, readOnly: true}
        {{- end }}
        {{- if $web.scrapeSecret }}
        - {name: scrape, mountPath: /etc/scrape, readOnly: true}
        {{- end }}
      volumes:
      - name: config
        configMap: {name: {{ .Release.Name }}}
      {{- with .Values.objstore }}
      - name: objstore
        secret: {secretName: {{ . }}}
      {{- end }}
      {{- with $web.configSecret }}
      - name: web
        secret: {secretName: {{ . }}}
      {{- end }}
      {{- with $web.tlsSecret }}
      - name: tls
        secret: {secretName: {{ . }}}
      {{- end }}
      {{- with $web.scrapeSecret }}
      - name: scrape
        secret: {secretName: {{ . }}}
      {{- end }}
  volumeClaimTemplates:
  - metadata:
      name: data
    spec:
      accessModes: [ReadWriteOnce]
      {{- with .Values.storage.className }}
      storageClassName: {{ . }}
      {{- end }}
      resources:
        requests: {storage: {{ .Values.storage.size }}}

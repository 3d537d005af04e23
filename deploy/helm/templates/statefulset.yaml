# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0

{{- include "deucalion.addDefaults" . }}
{{- include "deucalion.validate" . }}
{{- $scheme := ternary ", scheme: HTTPS" "" (not (empty .Values.web.tlsSecret)) }}
{{- $prefix := include "deucalion.routePrefix" . }}
{{- $labels := include "deucalion.nodeLabels" . | fromJson }}
{{- $storage := include "deucalion.volumes" . | fromYaml }}
{{- $alias := eq .Chart.Name "deucalion" | ternary dict (dict "deucalion/chart" .Chart.Name) }}
{{- with include "deucalion.unknownValues" . }}
# {{ . }}
{{- end }}
{{- with include "deucalion.sizeWarning" . }}
# {{ . }}
{{- end }}
apiVersion: apps/v1
kind: StatefulSet
{{ include "deucalion.metadata" (list . (dict "annotations" $alias)) }}
spec:
  serviceName: {{ include "deucalion.fullname" . }}-nodes
  replicas: {{ .Values.replicas }}
  {{- with include "deucalion.survivor" . }}
  # Only the survivor starts, because an empty pod could take the only machine that reaches its volume.
  ordinals: {start: {{ . }}}
  {{- end }}
  # Start all pods in parallel, because no pod becomes ready alone, either at bootstrap or after a
  # full outage.
  podManagementPolicy: Parallel
  # With an explicit partition, a broken pod that is deleted during an update gets the new template.
  updateStrategy: {type: RollingUpdate, rollingUpdate: {partition: 0}}
  # This selector is immutable. It may match other pods, because a StatefulSet also checks their names.
  selector:
    matchLabels: {{ pick $labels "app.kubernetes.io/name" | toJson }}
  template:
    metadata:
      labels: {{ merge dict $labels .Values.podLabels | toJson }}
      {{- with merge dict .Values.podAnnotations (include "deucalion.meshAnnotations" . | fromYaml) }}
      annotations: {{ toJson . }}
      {{- end }}
    spec:
      {{- include "deucalion.podSpec" . | nindent 6 }}
      serviceAccountName: {{ include "deucalion.serviceAccountName" . | quote }}
      automountServiceAccountToken: true # even if an existing service account turns it off
      # A deleted pod keeps running while the quorum needs it. The last 90 s are for its shutdown.
      terminationGracePeriodSeconds: {{ int .Values.terminationGracePeriodSeconds }}
      affinity: {{ include "deucalion.override" (list . "affinity") }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ quote . }}
      {{- end }}
      topologySpreadConstraints:
      {{- $zones := dict "maxSkew" 1 "topologyKey" "topology.kubernetes.io/zone" "whenUnsatisfiable" "ScheduleAnyway" }}
      {{- range .Values.topologySpreadConstraints | default (list $zones) }}
      - {{ set (deepCopy .) "labelSelector" (dig "labelSelector" (dict "matchLabels" $labels) .) | toJson }}
      {{- end }}
      {{- with .Values.extraInitContainers }}
      initContainers: {{ toJson . }}
      {{- end }}
      containers:
      - name: deucalion
        {{- include "deucalion.container" . | nindent 8 }}
        args:
        {{- include "deucalion.args" . | nindent 8 }}
        ports:
        - {name: http, containerPort: 9090}
        - {name: cluster, containerPort: 9190}
        # A starting node passes /-/healthy for as long as it makes progress.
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
        resources: {{ toJson .Values.resources }}
        volumeMounts:
        {{- toYaml $storage.mounts | nindent 8 }}
      {{- range .Values.extraContainers }}
      - {{ toJson . }}
      {{- end }}
      volumes:
      {{- toYaml $storage.volumes | nindent 6 }}
  volumeClaimTemplates:
  # The API server adds the version and the kind, so Argo CD would see a difference without them.
  - apiVersion: v1
    kind: PersistentVolumeClaim
    metadata:
      name: data
    spec:
      accessModes: [ReadWriteOnce]
      {{- with .Values.storage.className }}
      storageClassName: {{ trimPrefix "-" . | quote }}
      {{- end }}
      resources:
        requests: {storage: {{ .Values.storage.size }}}

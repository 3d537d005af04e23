# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0

{{- if .Values.serviceMonitor.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ .Release.Name }}
  labels: {{ merge (dict "app.kubernetes.io/name" .Release.Name) .Values.serviceMonitor.labels | toJson }}
spec:
  jobLabel: app.kubernetes.io/name
  selector:
    matchLabels: {app.kubernetes.io/name: {{ .Release.Name }}}
  endpoints:
  - port: http
    interval: {{ .Values.serviceMonitor.interval }}
    {{- with include "deucalion.routePrefix" . }}
    path: {{ . }}/metrics
    {{- end }}
    {{- $web := include "deucalion.web" . | fromYaml }}
    {{- with $web.tlsSecret }}
    scheme: https
    tlsConfig:
      ca: {secret: {name: {{ . }}, key: ca.crt}}
      serverName: {{ $web.serverName }}
    {{- end }}
    {{- with $web.scrapeSecret }}
    basicAuth:
      username: {name: {{ . }}, key: username}
      password: {name: {{ . }}, key: password}
    {{- end }}
{{- end }}

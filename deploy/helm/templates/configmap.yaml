# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0

# Shared by all nodes. Changes are reloaded automatically after about a minute
# (--config.auto-reload).
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}
  labels: {app.kubernetes.io/name: {{ .Release.Name }}}
data:
  prometheus.yml: |
    {{- .Values.config | default (tpl (.Files.Get "files/prometheus.yml") .) | nindent 4 }}
  rules.yml: |
    {{- .Values.rules | default (.Files.Get "files/rules.yml") | nindent 4 }}
  {{- with (include "deucalion.web" . | fromYaml).roles }}
  roles.yml: |
    {{- if kindIs "string" . }}{{ . | nindent 4 }}{{ else }}{{ toYaml . | nindent 4 }}{{ end }}
  {{- end }}

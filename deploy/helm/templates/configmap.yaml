# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0

{{- include "deucalion.addDefaults" . }}
# Shared by all nodes. Changes are reloaded automatically after about a minute
# (--config.auto-reload).
apiVersion: v1
kind: ConfigMap
{{ include "deucalion.metadata" (list .) }}
data:
  {{- include "deucalion.files" . | nindent 2 }}

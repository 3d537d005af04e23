# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0

{{- include "deucalion.addDefaults" . }}
{{- if include "deucalion.connected" . }}
# Describes the installed revision to the check that precedes a rollback.
apiVersion: v1
kind: ConfigMap
{{ include "deucalion.metadata" (list . (dict "name" (print (include "deucalion.fullname" .) "-revision"))) }}
data:
  revision.json: {{ include "deucalion.revision" . | quote }}
{{- end }}

# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0

{{- include "deucalion.addDefaults" . }}
{{- if not .Values.keySecret }}
# Holds the cluster key, which the first node generates. An existing key is copied into the
# template, because Helm would otherwise delete it when it upgrades a release whose template
# contained a key.
{{- $old := lookup "v1" "Secret" .Release.Namespace (include "deucalion.fullname" .) }}
apiVersion: v1
kind: Secret
{{ include "deucalion.metadata" (list .) }}
{{- with dig "data" "cluster.key" "" $old }}
data:
  cluster.key: {{ . }}
{{- end }}
{{- end }}

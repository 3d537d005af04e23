# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0

{{- if not .Values.keySecret }}
# Holds the cluster key, which the first node generates. The template must not contain a key,
# because Helm would remove it again during an upgrade.
{{- $old := lookup "v1" "Secret" .Release.Namespace .Release.Name }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ .Release.Name }}
  labels: {app.kubernetes.io/name: {{ .Release.Name }}}
{{- with dig "data" "cluster.key" "" $old }}
data:
  cluster.key: {{ . }}
{{- end }}
{{- end }}

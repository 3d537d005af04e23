{{/*
Copyright The Deucalion Authors
SPDX-License-Identifier: Apache-2.0

The web values with their defaults. "helm upgrade --reuse-values" from an older chart has none.
*/}}
{{- define "deucalion.web" -}}
{{- $defaults := dict "configSecret" "" "tlsSecret" "" "serverName" .Release.Name "scrapeSecret" "" "roles" "" -}}
{{- merge (deepCopy (index .Values "web" | default dict)) $defaults | toYaml -}}
{{- end }}

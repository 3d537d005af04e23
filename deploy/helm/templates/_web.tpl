{{/*
Copyright The Deucalion Authors
SPDX-License-Identifier: Apache-2.0

The web values with their defaults. "helm upgrade --reuse-values" from an older chart has none.
*/}}
{{- define "deucalion.web" -}}
{{- $defaults := dict "configSecret" "" "tlsSecret" "" "serverName" .Release.Name "scrapeSecret" "" "roles" "" -}}
{{- merge (deepCopy (index .Values "web" | default dict)) $defaults | toYaml -}}
{{- end }}

{{/*
The path under which the nodes serve HTTP, without a trailing slash. Like the server, it takes
--web.route-prefix, or else the path of --web.external-url.
*/}}
{{- define "deucalion.routePrefix" -}}
{{- $flags := dict -}}
{{- $previous := "" -}}
{{- range .Values.extraArgs -}}
{{- $parts := splitn "=" 2 (toString .) -}}
{{- $_ := set $flags $previous (toString .) -}}
{{- $_ = set $flags $parts._0 (index $parts "_1") -}}
{{- $previous = toString . -}}
{{- end -}}
{{- $urlPath := regexReplaceAll "^[^/]*//[^/]*|[?#].*$" (get $flags "--web.external-url") "" -}}
{{- $prefix := get $flags "--web.route-prefix" | default $urlPath | trimAll "/" -}}
{{- if contains "$(" $prefix -}}
{{- fail "the probes cannot use a path prefix from an environment variable; add a literal --web.route-prefix to extraArgs" -}}
{{- end -}}
{{- with $prefix }}/{{ . }}{{ end -}}
{{- end }}

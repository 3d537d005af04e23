{{/*
Copyright The Deucalion Authors
SPDX-License-Identifier: Apache-2.0
*/}}

{{/*
Adds the missing values to .Values. Every template calls it first, because "helm upgrade
--reuse-values" replaces values.yaml with that of the installed chart. Templates cannot read
values.yaml, so files/defaults.json is a copy of it.
*/}}
{{- define "deucalion.addDefaults" -}}
{{- include "deucalion.fillMap" (list .Values (.Files.Get "files/defaults.json" | fromJson)) -}}
{{- end }}

{{/* Takes values and their defaults. Resources that were removed with null stay removed. */}}
{{- define "deucalion.fillMap" -}}
{{- $values := first . -}}
{{- range $key, $default := last . -}}
  {{- if eq $key "resources" -}}
    {{- $_ := set $values $key (index $values $key | default dict) -}}
  {{- else if kindIs "invalid" (index $values $key) -}}
    {{- $_ := set $values $key $default -}}
  {{- else if kindIs "map" $default -}}
    {{- include "deucalion.fillMap" (list (index $values $key) $default) -}}
  {{- end -}}
{{- end -}}
{{- end }}

{{/*
A warning about the values that the chart ignores, if there are any. It is not an error, because
released charts accepted them. A parent chart sets "global", and often "enabled".
*/}}
{{- define "deucalion.unknownValues" -}}
{{- $known := .Files.Get "files/defaults.json" | fromJson -}}
{{- $_ := set $known.resources "claims" list -}}
{{- $unknown := list -}}
{{- range $key, $value := omit .Values "global" "enabled" -}}
  {{- $default := index $known $key -}}
  {{- if not (hasKey $known $key) -}}
    {{- $unknown = append $unknown (quote $key) -}}
  {{- else if and (kindIs "map" $default) $default -}}
    {{- range $field, $_ := $value -}}
      {{- if not (hasKey $default $field) }}{{ $unknown = append $unknown (print $key "." $field | quote) }}{{ end -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- with $unknown -}}
WARNING: these values are unknown and have no effect: {{ join ", " . }}. "helm show values" lists the known ones.
{{- end -}}
{{- end }}

{{/* The flags in extraArgs with their values, as a JSON object. */}}
{{- define "deucalion.extraFlags" -}}
{{- $flags := dict -}}
{{- $previous := "" -}}
{{- range .Values.extraArgs -}}
  {{- $parts := splitn "=" 2 (toString .) -}}
  {{- $_ := set $flags $previous (toString .) -}}
  {{- $_ = set $flags $parts._0 (index $parts "_1") -}}
  {{- $previous = toString . -}}
{{- end -}}
{{- toJson $flags -}}
{{- end }}

{{/*
The path under which the nodes serve HTTP, without a trailing slash. Like the server, it takes
--web.route-prefix, or else the path of --web.external-url.
*/}}
{{- define "deucalion.routePrefix" -}}
{{- $flags := include "deucalion.extraFlags" . | fromJson -}}
{{- $urlPath := regexReplaceAll "^[^/]*//[^/]*|[?#].*$" (get $flags "--web.external-url") "" -}}
{{- $prefix := get $flags "--web.route-prefix" | default $urlPath | trimAll "/" -}}
{{- if contains "$(" $prefix -}}
{{- fail "the probes cannot use a path prefix from an environment variable; add a literal --web.route-prefix to extraArgs" -}}
{{- end -}}
{{- with $prefix }}/{{ . }}{{ end -}}
{{- end }}

{{/* Takes a string, which it returns, or another value, which it encodes as YAML. */}}
{{- define "deucalion.text" -}}
{{- if kindIs "string" . }}{{ trimPrefix "\ufeff" . }}{{ else }}{{ toYaml . }}{{ end -}}
{{- end }}

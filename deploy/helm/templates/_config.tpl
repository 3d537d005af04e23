{{/*
Copyright The Deucalion Authors
SPDX-License-Identifier: Apache-2.0
*/}}

{{/* The files in /etc/deucalion, as the data of a ConfigMap. */}}
{{- define "deucalion.files" -}}
{{- $files := dict "prometheus.yml" (include "deucalion.config" .) -}}
{{- $_ := set $files "rules.yml" (.Values.rules | default (.Files.Get "files/rules.yml")) -}}
{{- if not .Values.config }}{{ $_ = set $files "discovery-alerts.yml" (.Files.Get "files/discovery-alerts.yml") }}{{ end -}}
{{- if include "deucalion.clusterAlerts" . }}{{ $_ = set $files "deucalion-alerts.yml" (.Files.Get "files/deucalion-alerts.yml") }}{{ end -}}
{{- with .Values.web.roles }}{{ $_ = set $files "roles.yml" (include "deucalion.text" .) }}{{ end -}}
{{- range $value := list "ruleFiles" "extraFiles" -}}
  {{- range $name, $contents := index $.Values $value -}}
    {{- if hasKey $files $name -}}
      {{- fail (printf "%s: there is already a file named %s; choose another name" $value $name) -}}
    {{- else if not (kindIs "invalid" $contents) -}}
      {{- $_ = set $files $name (include "deucalion.text" $contents) -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- /* The comment keeps the final line break of the last file. */ -}}
{{ toYaml $files }}
# End of the files.
{{- end }}

{{/* The text of prometheus.yml. It is only encoded again if a value adds to it. */}}
{{- define "deucalion.config" -}}
{{- $text := .Values.config | default (tpl (.Files.Get "files/prometheus.yml") .) -}}
{{- $additions := include "deucalion.additions" . | fromJson -}}
{{- if $additions -}}
  {{- $config := include "deucalion.parse" (list "config" "map" $text) | fromJson -}}
  {{- include "deucalion.merge" (list $config $additions) -}}
  {{- $text = print (toYaml $config) "\n" -}}
{{- end -}}
{{- $text -}}
{{- end }}

{{/*
Not empty if the chart adds deucalion-alerts.yml. "auto" avoids a second copy: the values may have
the alerts, and another Prometheus may evaluate them for a release that was installed without them.
*/}}
{{- define "deucalion.clusterAlerts" -}}
{{- if eq (toString .Values.clusterAlerts) "auto" -}}
  {{- $ownFiles := toJson (list .Values.rules .Values.ruleFiles .Values.extraFiles) -}}
  {{- $inValues := regexMatch `DeucalionNoQuorum|"deucalion-alerts\.yml":` $ownFiles -}}
  {{- $installed := lookup "v1" "ConfigMap" .Release.Namespace (include "deucalion.fullname" .) -}}
  {{- $installedWithout := and $installed (not (contains "deucalion-alerts.yml" (dig "data" "prometheus.yml" "" $installed))) -}}
  {{- if not (or .Values.config $inValues $installedWithout) }}true{{ end -}}
{{- else if .Values.clusterAlerts -}}
  true
{{- end -}}
{{- end }}

{{/* The settings that values add to prometheus.yml, as a JSON object. */}}
{{- define "deucalion.additions" -}}
{{- $config := dict -}}
{{- $jobs := .Values.extraScrapeConfigs -}}
{{- if kindIs "string" $jobs -}}
  {{- $jobs = include "deucalion.parse" (list "extraScrapeConfigs" "list" (tpl $jobs .)) | fromJsonArray -}}
{{- end -}}
{{- if .Values.kubernetesMonitoring.enabled -}}
  {{- $jobs = concat (include "deucalion.kubernetesJobs" . | fromJsonArray) $jobs -}}
{{- end -}}
{{- $ruleFiles := list -}}
{{- range $name, $contents := .Values.ruleFiles -}}
  {{- if $contents }}{{ $ruleFiles = append $ruleFiles $name }}{{ end -}}
{{- end -}}
{{- with $jobs }}{{ $_ := set $config "scrape_configs" . }}{{ end -}}
{{- with $ruleFiles }}{{ $_ := set $config "rule_files" . }}{{ end -}}
{{- with .Values.alertmanagers }}{{ $_ := set $config "alerting" (dict "alertmanagers" .) }}{{ end -}}
{{- with .Values.remoteWrite }}{{ $_ := set $config "remote_write" . }}{{ end -}}
{{- include "deucalion.merge" (list $config .Values.extraConfig) -}}
{{- toJson $config -}}
{{- end }}

{{/* The jobs of kubernetesMonitoring, as a JSON array. */}}
{{- define "deucalion.kubernetesJobs" -}}
{{- $jobs := tpl (.Files.Get "files/kubernetes-jobs.yml") . | fromYaml -}}
{{- $names := keys $jobs | sortAlpha -}}
{{- range $name, $change := .Values.kubernetesMonitoring.jobs -}}
  {{- if not (has $name $names) -}}
    {{- fail (printf "kubernetesMonitoring.jobs: there is no job %s; the jobs are %s" $name (join ", " $names)) -}}
  {{- else if kindIs "map" $change -}}
    {{- include "deucalion.merge" (list (get $jobs $name) (omit $change "enabled")) -}}
    {{- if not (dig "enabled" true $change) }}{{ $_ := unset $jobs $name }}{{ end -}}
  {{- else if eq (toString $change) "false" -}}
    {{- $_ := unset $jobs $name -}}
  {{- end -}}
{{- end -}}
{{- $list := list -}}
{{- range $name, $job := $jobs }}{{ $list = append $list (merge $job (dict "job_name" $name)) }}{{ end -}}
{{- toJson $list -}}
{{- end }}

{{/* Merges the second map into the first, and appends lists. */}}
{{- define "deucalion.merge" -}}
{{- $into := first . -}}
{{- range $key, $new := last . -}}
  {{- $old := index $into $key -}}
  {{- if and (kindIs "map" $old) (kindIs "map" $new) -}}
    {{- include "deucalion.merge" (list $old $new) -}}
  {{- else if and (kindIs "slice" $old) (kindIs "slice" $new) -}}
    {{- $_ := set $into $key (concat $old $new) -}}
  {{- else if not (kindIs "invalid" $new) -}}
    {{- $_ := set $into $key $new -}}
  {{- end -}}
{{- end -}}
{{- end }}

{{/*
Takes the name of a value, "map" or "list", and YAML text, which it converts to JSON. Prometheus reads
the label values no, 010 and 1.10 as they are written, but Helm would turn them into false, 8 and 1.1.
To tell them from parts of comments and strings, the text is decoded again with a mark on each.
*/}}
{{- define "deucalion.parse" -}}
{{- $name := first . -}}
{{- $text := last . -}}
{{- $ambiguous := `(?im)(^|[\s\[{,])(y|n|yes|no|on|off|0[0-9]+|0x[0-9a-f]+|[0-9]+\.[0-9]*0|[0-9]+e[0-9]+|[0-9]{16,})\b` -}}
{{- $marked := regexReplaceAll $ambiguous $text "${1}${2}_UNQUOTED" -}}
{{- $result := "" -}}
{{- if eq (index . 1) "map" -}}
  {{- $result = fromYaml $text | default dict -}}
  {{- with get $result "Error" }}{{ fail (printf "%s is not a YAML map: %s" $name .) }}{{ end -}}
  {{- $marked = fromYaml $marked -}}
{{- else -}}
  {{- $result = fromYamlArray $text | default list -}}
  {{- if kindIs "string" (first $result) }}{{ fail (printf "%s is not a YAML list of jobs: %s" $name (first $result)) }}{{ end -}}
  {{- $marked = fromYamlArray $marked -}}
{{- end -}}
{{- with regexFind `"[\w.]+_UNQUOTED"` (toJson $marked) | replace "_UNQUOTED" "" -}}
  {{- fail (printf "%s: Helm would rewrite the unquoted value %s; put it in quotes if it is text, or else write true, false or the shortest form of the number" $name .) -}}
{{- end -}}
{{- toJson $result -}}
{{- end }}

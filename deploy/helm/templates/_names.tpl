{{/*
Copyright The Deucalion Authors
SPDX-License-Identifier: Apache-2.0
*/}}

{{- define "deucalion.name" -}}
{{- .Values.nameOverride | default .Release.Name -}}
{{- end }}

{{- define "deucalion.fullname" -}}
{{- if .Values.fullnameOverride -}}
{{- .Values.fullnameOverride -}}
{{- else if contains .Values.nameOverride .Release.Name -}}
{{- .Release.Name -}}
{{- else -}}
{{- .Release.Name }}-{{ .Values.nameOverride -}}
{{- end -}}
{{- end }}

{{/*
Takes the root context and a suffix. The name of a CronJob has at most 52 characters, so a hash
replaces the end of a long name.
*/}}
{{- define "deucalion.jobName" -}}
{{- $name := include "deucalion.fullname" (first .) -}}
{{- if gt (len $name) 44 -}}
  {{- $name = printf "%s-%s" (trunc 37 $name | trimSuffix "-") (sha256sum $name | trunc 6) -}}
{{- end -}}
{{- $name }}-{{ last . -}}
{{- end }}

{{/* The ordinal in recoverPod as text, so that 0 is true. It is empty outside of a forced recovery. */}}
{{- define "deucalion.survivor" -}}
{{- if ge (int .Values.recoverPod) 0 }}{{ int .Values.recoverPod }}{{ end -}}
{{- end }}

{{- define "deucalion.serviceAccountName" -}}
{{- .Values.serviceAccount.name | default (include "deucalion.fullname" .) -}}
{{- end }}

{{- define "deucalion.keySecret" -}}
{{- .Values.keySecret | default (include "deucalion.fullname" .) -}}
{{- end }}

{{- define "deucalion.serverName" -}}
{{- .Values.web.serverName | default (include "deucalion.fullname" .) -}}
{{- end }}

{{/*
The metadata of an object. It takes the root context, and any number of maps with a name, labels or
annotations.
*/}}
{{- define "deucalion.metadata" -}}
{{- $root := first . -}}
{{- $metadata := dict "name" (include "deucalion.fullname" $root) "namespace" $root.Release.Namespace -}}
{{- range rest . -}}
  {{- range $key, $value := pick . "name" "labels" "annotations" -}}
    {{- if $value }}{{ $_ := set $metadata $key (deepCopy $value) }}{{ end -}}
  {{- end -}}
{{- end -}}
{{- $labels := dict "app.kubernetes.io/name" (include "deucalion.name" $root) -}}
metadata:
  {{- mergeOverwrite $metadata (dict "labels" $labels) | toYaml | nindent 2 -}}
{{- end }}

{{/*
The labels that only this release's nodes have. The Prometheus Operator's pods can have the same name
and instance.
*/}}
{{- define "deucalion.nodeLabels" -}}
{{- dict "app.kubernetes.io/name" (include "deucalion.name" .) "app.kubernetes.io/instance" .Release.Name "app.kubernetes.io/component" "deucalion" | toJson -}}
{{- end }}

{{/*
The labels by which the ServiceMonitor selects the Service. They omit the instance, which Argo CD may
overwrite on every object, although not in a pod template.
*/}}
{{- define "deucalion.serviceLabels" -}}
{{- $labels := omit (include "deucalion.nodeLabels" . | fromJson) "app.kubernetes.io/instance" -}}
{{- set $labels "deucalion/service" (include "deucalion.fullname" .) | toJson -}}
{{- end }}

{{/*
The labels by which the Services select. The pods of 0.5.0 and earlier have only the name, so more
labels would leave the Services without endpoints during the upgrade.
*/}}
{{- define "deucalion.selectorLabels" -}}
{{- $labels := include "deucalion.nodeLabels" . | fromJson -}}
{{- if include "deucalion.mayHaveOldPods" . -}}
  {{- $labels = pick $labels "app.kubernetes.io/name" -}}
{{- end -}}
{{- toJson $labels -}}
{{- end }}

{{/* The names that the nodes' pods can have, even after "kubectl scale", as a JSON array. */}}
{{- define "deucalion.podNames" -}}
{{- $names := list -}}
{{- range max 7 (int .Values.replicas) | int | until -}}
  {{- $names = append $names (printf "%s-%d" (include "deucalion.fullname" $) .) -}}
{{- end -}}
{{- toJson $names -}}
{{- end }}

{{/*
The matchExpressions for exactly the nodes, whichever version of the chart has created them. A
NetworkPolicy cannot use them, because Cilium ignores this label.
*/}}
{{- define "deucalion.byPodName" -}}
[{key: statefulset.kubernetes.io/pod-name, operator: In, values: {{ include "deucalion.podNames" . }}}]
{{- end }}

{{/* Not empty if a pod of 0.5.0 or earlier exists. An update replaces the lowest pods last. */}}
{{- define "deucalion.oldPods" -}}
{{- range slice (include "deucalion.podNames" . | fromJsonArray) 0 3 -}}
  {{- with lookup "v1" "Pod" $.Release.Namespace . -}}
    {{- if ne (dig "labels" "app.kubernetes.io/component" "" .metadata) "deucalion" }}true{{ end -}}
  {{- end -}}
{{- end -}}
{{- end }}

{{/*
Like deucalion.oldPods, but "helm template" cannot look for such pods. It assumes them if the values
say so, except with a name other than the release's, which those charts could not set.
*/}}
{{- define "deucalion.mayHaveOldPods" -}}
{{- if include "deucalion.connected" . -}}
  {{- include "deucalion.oldPods" . -}}
{{- else if and (not .Values.service.selectByInstance) (eq (include "deucalion.name" .) .Release.Name) -}}
  true
{{- end -}}
{{- end }}

{{/* Empty under "helm template". Otherwise, even a list without items has fields. */}}
{{- define "deucalion.connected" -}}
{{- if lookup "apps/v1" "StatefulSet" .Release.Namespace "" }}true{{ end -}}
{{- end }}

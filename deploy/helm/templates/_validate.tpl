{{/*
Copyright The Deucalion Authors
SPDX-License-Identifier: Apache-2.0
*/}}

{{/*
Refuses values that contradict each other, or that the installed release cannot take. Helm applies
the StatefulSet last, so an error from Kubernetes would come after the other objects have changed.
*/}}
{{- define "deucalion.validate" -}}
{{- $name := include "deucalion.fullname" . -}}
{{- if not (regexMatch "^[a-z]([-a-z0-9]{0,50}[a-z0-9])?$" $name) -}}
  {{- fail (printf "the name %q must start with a letter, and have at most 52 lowercase letters, digits and hyphens; set fullnameOverride" $name) -}}
{{- end -}}
{{- if and .Values.web.tlsSecret (not .Values.web.configSecret) -}}
  {{- fail "web.tlsSecret needs web.configSecret, whose web.yml enables TLS" -}}
{{- end -}}
{{- if not (or .Values.serviceAccount.create .Values.serviceAccount.name) -}}
  {{- fail "serviceAccount.create=false needs serviceAccount.name" -}}
{{- end -}}
{{- range $key, $value := include "deucalion.nodeLabels" . | fromJson -}}
  {{- if ne (dig $key $value $.Values.podLabels) $value -}}
    {{- fail (printf "podLabels cannot change %s, because the Services select by it" $key) -}}
  {{- end -}}
{{- end -}}
{{- range lookup "apps/v1" "StatefulSet" .Release.Namespace "" | dig "items" list -}}
  {{- $release := dig "annotations" "meta.helm.sh/release-name" "" .metadata -}}
  {{- if and (eq $release $.Release.Name) (eq (first .spec.template.spec.containers).name "deucalion") -}}
    {{- include "deucalion.validateChange" (list $ .) -}}
  {{- end -}}
{{- end -}}
{{- include "deucalion.validateStart" . -}}
{{- end }}

{{/* Takes the root context and an installed StatefulSet of this release. */}}
{{- define "deucalion.validateChange" -}}
{{- $root := first . -}}
{{- $old := last . -}}
{{- $name := include "deucalion.fullname" $root -}}
{{- $renamed := "nameOverride and fullnameOverride cannot change after the installation, because the volumes belong to the StatefulSet %s" -}}
{{- if ne $old.metadata.name $name -}}
  {{- /* A parent chart can include this one several times, under aliases. */ -}}
  {{- if eq (dig "annotations" "deucalion/chart" "deucalion" $old.metadata) $root.Chart.Name -}}
    {{- fail (printf $renamed $old.metadata.name) -}}
  {{- end -}}
{{- else -}}
  {{- if ne (index $old.spec.selector.matchLabels "app.kubernetes.io/name") (include "deucalion.name" $root) -}}
    {{- fail (printf $renamed $name) -}}
  {{- end -}}
  {{- $claim := (first $old.spec.volumeClaimTemplates).spec -}}
  {{- $size := $claim.resources.requests.storage -}}
  {{- $class := get $claim "storageClassName" -}}
  {{- $resized := ne (include "deucalion.bytes" $size) (include "deucalion.bytes" $root.Values.storage.size) -}}
  {{- if or $resized (ne $class $root.Values.storage.className) -}}
    {{- fail (printf "Kubernetes cannot change storage.size (now %s) or storage.className (now %q) in a StatefulSet. For larger volumes, expand each claim data-%s-N, run \"kubectl delete statefulset %s --cascade=orphan\", which keeps the pods, and upgrade again" $size $class $name $name) -}}
  {{- end -}}
  {{- $oldNodes := or (include "deucalion.oldPods" $root) (regexMatch `:v?0\.[1-5]\.` (first $old.spec.template.spec.containers).image) -}}
  {{- if and $oldNodes (eq (int $root.Values.replicas) 1) (gt (dig "status" "replicas" 0 $old | int) 1) -}}
    {{- fail (printf "with replicas=1, pods of 0.5.0 and earlier would stop at once and leave the last one without a quorum; upgrade them first, or run \"kubectl scale statefulset/%s --replicas=1\" and wait until the other pods are gone" $name) -}}
  {{- end -}}
{{- end -}}
{{- end }}

{{/* Only a running cluster can remove voters, so a stopped one must start with a majority. */}}
{{- define "deucalion.validateStart" -}}
{{- $name := include "deucalion.fullname" . -}}
{{- $replicas := int .Values.replicas -}}
{{- $set := lookup "apps/v1" "StatefulSet" .Release.Namespace $name -}}
{{- $orphaned := and (not $set) .Release.IsUpgrade -}}
{{- $stopped := and (not $orphaned) (eq (dig "spec" "replicas" 0 $set | int) 0) -}}
{{- if and $stopped (gt $replicas 0) (lt $replicas 3) -}}
  {{- $claim := printf "data-%s-%d" $name (sub (mul 2 $replicas) 1) -}}
  {{- if eq (lookup "v1" "PersistentVolumeClaim" .Release.Namespace $claim | dig "status" "phase" "") "Bound" -}}
    {{- fail (printf "the claim %s is from a larger cluster, in which replicas=%d is no quorum; start with the previous number of replicas and then scale down, or delete the claims of the nodes that have left the cluster" $claim $replicas) -}}
  {{- end -}}
{{- end -}}
{{- end }}

{{/* The value of a quantity. Kubernetes stores 1024Gi as 1Ti, so the texts cannot be compared. */}}
{{- define "deucalion.bytes" -}}
{{- $unit := regexFind "[a-zA-Z]*$" (toString .) -}}
{{- $bytes := trimSuffix $unit (toString .) | float64 -}}
{{- $powers := dict "k" 1 "K" 1 "M" 2 "G" 3 "T" 4 "P" 5 "E" 6 -}}
{{- range get $powers (trimSuffix "i" $unit) | int | until -}}
  {{- $bytes = mulf $bytes (ternary 1024 1000 (hasSuffix "i" $unit)) -}}
{{- end -}}
{{- if eq $unit "m" }}{{ $bytes = divf $bytes 1000 }}{{ end -}}
{{- printf "%.0f" $bytes -}}
{{- end }}

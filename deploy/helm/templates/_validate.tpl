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
{{- /* A colon is valid before a registry's port, and in "NAME:TAG@sha256" with the digest as the tag. */ -}}
{{- if regexMatch ":[^/@]*$" (toString .Values.image.repository) -}}
  {{- fail (printf "image.repository (%s) must not end in a tag or digest; move that to image.tag" .Values.image.repository) -}}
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
{{- range $value, $resources := dict "resources" .Values.resources "backup.resources" .Values.backup.resources -}}
  {{- range $kind, $limit := index $resources "limits" -}}
    {{- $request := get (index $resources "requests" | default dict) $kind | default 0 -}}
    {{- if and $limit (gt (include "deucalion.quantity" $request | float64) (include "deucalion.quantity" $limit | float64)) -}}
      {{- fail (printf "%s.limits.%s (%v) is below the request (%v); lower %s.requests.%s too" $value $kind $limit $request $value $kind) -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- with first .Values.extraArgs }}{{ if not (regexMatch "^[-$@]" .) -}}
  {{- fail (printf "extraArgs takes whole flags; write --%s" .) -}}
{{- end }}{{ end -}}
{{- $args := join " " .Values.extraArgs -}}
{{- range $flag, $port := dict "--web.listen-address" 9090 "--cluster.listen-address" 9190 -}}
  {{- if and (contains $flag $args) (not (regexMatch (printf `%s[= ]\S*(:%d\b|\$)` $flag $port) $args)) -}}
    {{- fail (printf "%s must keep port %d, which the probes and Services use; clients can use another one through service.port" $flag $port) -}}
  {{- end -}}
{{- end -}}
{{- range lookup "apps/v1" "StatefulSet" .Release.Namespace "" | dig "items" list -}}
  {{- $release := dig "annotations" "meta.helm.sh/release-name" "" .metadata -}}
  {{- if and (eq $release $.Release.Name) (eq (first .spec.template.spec.containers).name "deucalion") -}}
    {{- include "deucalion.validateChange" (list $ .) -}}
  {{- end -}}
{{- end -}}
{{- if not (include "deucalion.survivor" .) -}}
  {{- include "deucalion.validateStart" . -}}
{{- else if gt (int .Values.replicas) 1 -}}
  {{- fail "recoverPod needs replicas=0 for the recovery, or replicas=1 to start the survivor; afterward, set recoverPod=-1 to start the other pods" -}}
{{- end -}}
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
  {{- $resized := ne (include "deucalion.quantity" $size) (include "deucalion.quantity" $root.Values.storage.size) -}}
  {{- if or $resized (ne $class (trimPrefix "-" $root.Values.storage.className)) -}}
    {{- fail (printf "Kubernetes cannot change storage.size (now %s) or storage.className (now %q) in a StatefulSet. For larger volumes, expand each claim data-%s-N, run \"kubectl delete statefulset %s --cascade=orphan\", which keeps the pods, and upgrade again" $size $class $name $name) -}}
  {{- end -}}
  {{- $replicas := int $root.Values.replicas -}}
  {{- $votersMustLeave := and (gt $replicas 0) (le (mul 2 $replicas) (dig "status" "replicas" 0 $old | int)) -}}
  {{- if and $votersMustLeave (ne $old.spec.template.spec.serviceAccountName (include "deucalion.serviceAccountName" $root)) -}}
    {{- fail "the surplus nodes need their service account to leave the cluster; change replicas first, and the account when those pods are gone" -}}
  {{- end -}}
  {{- $oldImage := regexMatch `:v?0\.[1-8]\.[^/]*$` (first $old.spec.template.spec.containers).image -}}
  {{- if and $oldImage (gt $replicas 0) (gt (dig "status" "replicas" 0 $old | int) 1) -}}
    {{- fail "an upgrade from 0.8.0 or earlier needs a full stop: take a backup, upgrade with replicas=0, wait until all pods are gone, and upgrade again with the previous number of replicas; UPGRADING-OLD-VERSIONS.md in the source tree has the steps" -}}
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
{{- $voters := include "deucalion.installedVoters" . | int | default 5 -}}
{{- if and $stopped (gt $replicas 0) (le (mul 2 $replicas) $voters) -}}
  {{- $claim := printf "data-%s-%d" $name (sub (mul 2 $replicas) 1) -}}
  {{- if eq (lookup "v1" "PersistentVolumeClaim" .Release.Namespace $claim | dig "status" "phase" "") "Bound" -}}
    {{- fail (printf "the claim %s is from a larger cluster, in which replicas=%d is no quorum; start with the previous number of replicas and then scale down, or delete the claims of the nodes that have left the cluster" $claim $replicas) -}}
  {{- end -}}
{{- end -}}
{{- end }}

{{/* What a later rollback must know about this revision. See cmd/deucalion/check_rollback.go. */}}
{{- define "deucalion.revision" -}}
{{- $replicas := int .Values.replicas -}}
{{- $voters := $replicas | default (include "deucalion.installedVoters" . | int) -}}
{{- $storage := print (include "deucalion.quantity" .Values.storage.size) " " .Values.storage.className -}}
{{- dict "replicas" $replicas "voters" $voters "serviceAccount" (include "deucalion.serviceAccountName" .) "storage" $storage | toJson -}}
{{- end }}

{{/* The release's last number of replicas other than 0, or 0 if that is unknown. */}}
{{- define "deucalion.installedVoters" -}}
{{- $record := lookup "v1" "ConfigMap" .Release.Namespace (print (include "deucalion.fullname" .) "-revision") -}}
{{- dig "data" "revision.json" "{}" $record | fromJson | dig "voters" 0 -}}
{{- end }}

{{/*
A warning about a tiny volume. It is not an error, because provisioners round the size up or ignore
it, and an installed release cannot change it.
*/}}
{{- define "deucalion.sizeWarning" -}}
{{- if lt (include "deucalion.quantity" .Values.storage.size | float64) 1e9 -}}
WARNING: storage.size is {{ .Values.storage.size }}, but a node needs at least 2Gi. A number without a unit means bytes.
{{- end -}}
{{- end }}

{{/* The value of a quantity. Kubernetes stores 1024Gi as 1Ti, so the texts cannot be compared. */}}
{{- define "deucalion.quantity" -}}
{{- $unit := regexFind "[a-zA-Z]*$" (toString .) -}}
{{- $value := trimSuffix $unit (toString .) | float64 -}}
{{- $powers := dict "k" 1 "K" 1 "M" 2 "G" 3 "T" 4 "P" 5 "E" 6 -}}
{{- range get $powers (trimSuffix "i" $unit) | int | until -}}
  {{- $value = mulf $value (ternary 1024 1000 (hasSuffix "i" $unit)) -}}
{{- end -}}
{{- if eq $unit "m" }}{{ $value = divf $value 1000 }}{{ end -}}
{{- printf "%.3f" $value -}}
{{- end }}

# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0

{{- include "deucalion.addDefaults" . }}
{{- if and .Values.configCheck.enabled (gt (int .Values.replicas) 0) }}
{{- $name := include "deucalion.jobName" (list . "check") }}
{{- /* A rollback is checked too, because the previous revision may be one that failed the check. */}}
{{- $hook := dict "helm.sh/hook" "pre-upgrade,pre-rollback" "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" }}
{{- $inputs := include "deucalion.checkInputs" . }}
{{- $copies := dict }}
{{- range $key, $object := fromJson $inputs }}
{{- $copy := printf "%s-%d" $name (len $copies) }}
{{- $_ := set $copies $key $copy }}
---
apiVersion: v1
{{ include "deucalion.metadata" (list $ (dict "name" $copy "annotations" $hook)) }}
{{ toYaml $object }}
# End of the copy.
{{- end }}
{{- $pod := include "deucalion.checkPod" . | fromYaml }}
{{- include "deucalion.useCopies" (list $copies $pod) }}
{{- $labels := include "deucalion.jobLabels" (list . "check") | fromJson }}
{{- $events := list "pre-upgrade" "pre-rollback" }}
{{- if not (include "deucalion.connected" .) }}
{{- /* "kubectl apply" of the rendered chart cannot change a Job, so each version has its own name. */}}
{{- $name = print $name "-" (list $pod $labels $inputs | toJson | sha256sum | trunc 6) }}
{{- $events = list "pre-upgrade" }}
{{- end }}
{{- range $events }}
{{- if eq . "pre-rollback" }}
{{- $name = print $name "-rollback" }}
{{- $container := first $pod.containers }}
{{- $_ := set $container "env" (concat $container.env (include "deucalion.rollbackEnv" $ | fromYamlArray)) }}
{{- end }}
{{- $annotations := merge (dict "helm.sh/hook" . "helm.sh/hook-weight" "1" "helm.sh/hook-output-log-policy" "hook-failed") $hook }}
---
apiVersion: batch/v1
kind: Job
{{ include "deucalion.metadata" (list $ (dict "name" $name "annotations" $annotations)) }}
spec:
  backoffLimit: 0
  # Longer than Helm waits by default, so that a pod that cannot start is still there to show why.
  activeDeadlineSeconds: 900
  ttlSecondsAfterFinished: 3600
  template:
    metadata:
      # The proxy of a service mesh would keep the Job from finishing.
      labels: {{ set $labels "sidecar.istio.io/inject" "false" | toJson }}
      annotations: {linkerd.io/inject: disabled}
    spec:
      {{- toYaml $pod | nindent 6 }}
{{- end }}
{{- end }}

# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0

{{- include "deucalion.addDefaults" . }}
{{- with include "deucalion.survivor" . }}
apiVersion: batch/v1
kind: CronJob
{{ include "deucalion.metadata" (list $ (dict "name" (include "deucalion.jobName" (list $ "recover")))) }}
spec:
  # Only a template for "kubectl create job --from". A Job in the release would force another
  # recovery after a rollback. February 31 never comes, even if the CronJob is resumed.
  schedule: 0 0 31 2 *
  suspend: true
  jobTemplate:
    spec:
      backoffLimit: 0
      template:
        metadata:
          # The proxy of a service mesh would keep the Job from finishing.
          labels: {{ set (include "deucalion.jobLabels" (list $ "recover") | fromJson) "sidecar.istio.io/inject" "false" | toJson }}
          annotations: {linkerd.io/inject: disabled}
        spec:
          {{- include "deucalion.podSpec" $ | nindent 10 }}
          restartPolicy: Never
          serviceAccountName: {{ include "deucalion.serviceAccountName" $ | quote }} # on OpenShift, it decides on the user
          automountServiceAccountToken: false
          affinity: {{ pick (include "deucalion.override" (list $ "affinity") | fromJson) "nodeAffinity" | toJson }}
          containers:
          - name: recover
            {{- include "deucalion.container" $ | nindent 12 }}
            command: [deucalion, recover, --yes, /data/deucalion]
            terminationMessagePolicy: FallbackToLogsOnError
            resources: {{ toJson $.Values.resources }} # as for a node, because the command replays the log
            volumeMounts: [{name: data, mountPath: /data}]
          volumes:
          - name: data
            persistentVolumeClaim: {claimName: data-{{ include "deucalion.fullname" $ }}-{{ . }}}
{{- end }}

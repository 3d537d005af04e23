# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0

{{- include "deucalion.addDefaults" . }}
{{- $backup := .Values.backup }}
{{- $cluster := include "deucalion.fullname" . }}
{{- $storage := include "deucalion.volumes" . | fromYaml }}
{{- $location := ternary "/backups" "/backups/objstore.yml" (empty $backup.objstore) }}
{{- /* The commands must stay with one node, so they cannot use the Service. */}}
{{- $urls := list }}
{{- range int .Values.replicas | max 1 | int | until }}
{{- $urls = append $urls (printf "%s-%d.%s-nodes:9090%s" $cluster . $cluster (include "deucalion.routePrefix" $)) }}
{{- end }}
{{- range $command, $values := pick .Values "backup" "restore" }}
{{- if $values.enabled }}
{{- if eq (empty $backup.objstore) (empty $backup.existingClaim) }}
{{- fail (printf "%s.enabled needs either backup.objstore or backup.existingClaim, but not both" $command) }}
{{- end }}
{{- if not (has "--web.enable-admin-api" $.Values.extraArgs) }}
{{- fail (printf "%s.enabled needs --web.enable-admin-api in extraArgs; without web.roles, that flag also lets every client delete series" $command) }}
{{- end }}
{{- $name := include "deucalion.jobName" (list $ $command) }}
{{- /* The name of another release's ConfigMap cannot have a dot. */}}
{{- $configMap := print $cluster "." $command }}
---
apiVersion: v1
kind: ConfigMap
{{ include "deucalion.metadata" (list $ (dict "name" $configMap)) }}
data:
  client.yml: |
    follow_redirects: true
    {{- if $.Values.web.tlsSecret }}
    tls_config: {ca_file: /etc/tls/ca.crt, server_name: {{ include "deucalion.serverName" $ | quote }}}
    {{- end }}
    {{- if $values.credentialsSecret }}
    basic_auth: {username_file: /etc/deucalion-client/username, password_file: /etc/deucalion-client/password}
    {{- end }}
---
apiVersion: batch/v1
kind: CronJob
{{ include "deucalion.metadata" (list $ (dict "name" $name)) }}
spec:
  {{- if eq $command "backup" }}
  schedule: {{ quote $backup.schedule }}
  {{- else }}
  # Only a template for "kubectl create job --from". A Job in the release would run again after a
  # rollback, and bring back deleted series. February 31 never comes, even if the CronJob is resumed.
  schedule: 0 0 31 2 *
  suspend: true
  {{- end }}
  concurrencyPolicy: Forbid
  {{- if $backup.tempVolumeSize }}
  successfulJobsHistoryLimit: 1 # a finished pod keeps its volume
  {{- end }}
  jobTemplate:
    spec:
      backoffLimit: {{ eq $command "backup" | ternary 2 0 }}
      {{- /* "helm upgrade --reuse-values" passes the former default as if the user had set it. */}}
      {{- if not (has (int $backup.activeDeadlineSeconds) (list 0 43200)) }}
      activeDeadlineSeconds: {{ int $backup.activeDeadlineSeconds }}
      {{- end }}
      template:
        metadata:
          labels: {{ include "deucalion.jobLabels" (list $ $command) }}
          {{- with include "deucalion.meshAnnotations" $ | fromYaml }}
          annotations: {{ toJson . }}
          {{- end }}
        spec:
          {{- include "deucalion.podSpec" $ | nindent 10 }}
          restartPolicy: Never
          serviceAccountName: {{ include "deucalion.serviceAccountName" $ | quote }} # for a workload identity
          automountServiceAccountToken: false
          affinity: {{ pick (include "deucalion.override" (list $ "affinity") | fromJson) "nodeAffinity" | toJson }}
          containers:
          - name: {{ $command }}
            {{- include "deucalion.container" $ | nindent 12 }}
            command: [deucalion, {{ $command }}]
            args:
            - {{ print "--url=" (join "," $urls) | quote }}
            - --http.config.file=/etc/deucalion-client/client.yml
            {{- if eq $command "backup" }}
            - --to={{ $location }}
            - --keep={{ int $backup.keep }}
            {{- else }}
            - --from={{ $location }}
            {{- end }}
            {{- range $values.extraArgs }}
            - {{ quote . }}
            {{- end }}
            terminationMessagePolicy: FallbackToLogsOnError
            resources: {{ include "deucalion.backupResources" $ }}
            # The nodes' files include the configuration of long-term storage, and any CA that it needs.
            volumeMounts:
            {{- toYaml $storage.mounts | nindent 12 }}
            - {name: deucalion-client, mountPath: /etc/deucalion-client, readOnly: true}
            - {name: deucalion-backups, mountPath: /backups}
          volumes:
          {{- toYaml $storage.volumes | nindent 10 }}
          - name: data # for temporary copies of blocks
            {{- if $backup.tempVolumeSize }}
            ephemeral:
              volumeClaimTemplate:
                spec:
                  accessModes: [ReadWriteOnce]
                  {{- with $backup.tempVolumeClassName | default $.Values.storage.className }}
                  storageClassName: {{ trimPrefix "-" . | quote }}
                  {{- end }}
                  resources:
                    requests: {storage: {{ $backup.tempVolumeSize }}}
            {{- else }}
            emptyDir: {}
            {{- end }}
          - name: deucalion-client
            projected:
              sources:
              - configMap: {name: {{ $configMap }}}
              {{- with $values.credentialsSecret }}
              - secret: {name: {{ quote . }}}
              {{- end }}
          - name: deucalion-backups
            {{- with $backup.objstore }}
            secret: {secretName: {{ quote . }}}
            {{- else }}
            persistentVolumeClaim: {claimName: {{ quote $backup.existingClaim }}}
            {{- end }}
{{- end }}
{{- end }}

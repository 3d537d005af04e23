{{/*
Copyright The Deucalion Authors
SPDX-License-Identifier: Apache-2.0

Defaults for the pod. They are not in values.yaml, because "helm upgrade --reuse-values" from an
older chart would drop them.
*/}}
{{- define "deucalion.podDefaults" -}}
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65534
  runAsGroup: 65534
  fsGroup: 65534
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
affinity:
  podAntiAffinity:
    # Two nodes on one machine would fail together and break the quorum.
    requiredDuringSchedulingIgnoredDuringExecution:
    - topologyKey: kubernetes.io/hostname
      labelSelector:
        matchLabels: {app.kubernetes.io/name: {{ .Release.Name }}}
{{- end }}

{{/*
Takes the root context and the name of a value. Each key of the value replaces that of the default,
and null removes it.
*/}}
{{- define "deucalion.override" -}}
{{- $result := index (include "deucalion.podDefaults" (first .) | fromYaml) (last .) -}}
{{- range $key, $value := index (first .).Values (last .) -}}
{{- if kindIs "invalid" $value }}{{ $_ := unset $result $key }}{{ else }}{{ $_ := set $result $key $value }}{{ end -}}
{{- end -}}
{{- toJson $result -}}
{{- end }}

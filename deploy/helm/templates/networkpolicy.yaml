# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0

{{- include "deucalion.addDefaults" . }}
{{- if .Values.networkPolicy.enabled }}
{{- $nodes := include "deucalion.nodeLabels" . }}
# Allows HTTP and the ports of extraContainers from anywhere. The cluster port, which also requires
# the key, is reachable only from the Deucalion pods, and through a service mesh.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
{{ include "deucalion.metadata" (list .) }}
spec:
  podSelector:
    matchLabels: {{ $nodes }}
  policyTypes: [Ingress]
  ingress:
  - ports:
    - {port: http}
    {{- range .Values.extraContainers }}{{ range index . "ports" }}
    - {port: {{ int .containerPort }}, protocol: {{ dig "protocol" "TCP" . }}}
    {{- end }}{{ end }}
    {{- with include "deucalion.meshPort" . }}
    - {port: {{ . }}}
    {{- end }}
  - from:
    - podSelector:
        matchLabels: {{ $nodes }}
    ports:
    - {port: cluster}
  {{- range .Values.networkPolicy.extraIngress }}
  - {{ toJson . }}
  {{- end }}
{{- end }}

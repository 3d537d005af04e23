# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0

{{- include "deucalion.addDefaults" . }}
# Allows HTTP and the ports of extraContainers from anywhere. The cluster port, which also requires
# the key, is reachable only from the Deucalion pods.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
{{ include "deucalion.metadata" (list .) }}
spec:
  podSelector:
    matchLabels: {{ include "deucalion.selectorLabels" . }}
    matchExpressions: {{ include "deucalion.byPodName" . }}
  policyTypes: [Ingress]
  ingress:
  - ports:
    - {port: http}
    {{- range .Values.extraContainers }}{{ range index . "ports" }}
    - {port: {{ int .containerPort }}, protocol: {{ dig "protocol" "TCP" . }}}
    {{- end }}{{ end }}
  - from:
    - podSelector:
        matchExpressions: {{ include "deucalion.byPodName" . }}
    ports:
    - {port: cluster}

# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0

{{- include "deucalion.addDefaults" . }}
{{- $ingress := .Values.ingress }}
{{- if $ingress.enabled }}
{{- $path := $ingress.path | default (include "deucalion.routePrefix" .) | default "/" }}
apiVersion: networking.k8s.io/v1
kind: Ingress
{{ include "deucalion.metadata" (list . (pick $ingress "labels" "annotations")) }}
spec:
  {{- with $ingress.ingressClassName | default $ingress.className }}
  ingressClassName: {{ quote . }}
  {{- end }}
  {{- with $ingress.tls }}
  tls: {{ toJson . }}
  {{- end }}
  rules:
  {{- range $ingress.hosts | default (list "") }}
  {{- $rule := kindIs "string" . | ternary (dict "host" .) . }}
  {{- $hostPath := regexFind "/.*" $rule.host }}
  - http:
      paths:
      {{- range get $rule "paths" | default (list dict) }}
      - path: {{ dig "path" ($hostPath | default $path) . | quote }}
        pathType: {{ dig "pathType" $ingress.pathType . }}
        backend:
          service: {name: {{ include "deucalion.fullname" $ | quote }}, port: {name: http}}
      {{- end }}
    {{- with trimSuffix $hostPath $rule.host }}
    host: {{ quote . }}
    {{- end }}
  {{- end }}
{{- end }}

# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0

{{- include "deucalion.addDefaults" . }}
{{- $route := .Values.httpRoute }}
{{- if $route.enabled }}
{{- if not $route.parentRefs }}
{{- fail "httpRoute.enabled needs a gateway in httpRoute.parentRefs" }}
{{- end }}
{{- $prefix := dict "type" "PathPrefix" "value" (include "deucalion.routePrefix" . | default "/") }}
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
{{ include "deucalion.metadata" (list . (pick $route "labels" "annotations")) }}
spec:
  {{- include "deucalion.fields" (pick $route "parentRefs" "hostnames") | trim | nindent 2 }}
  rules:
  - matches: {{ $route.matches | default (list (dict "path" $prefix)) | toJson }}
    {{- with $route.filters }}
    filters: {{ toJson . }}
    {{- end }}
    backendRefs: [{name: {{ include "deucalion.fullname" . | quote }}, port: {{ int .Values.service.port }}}]
{{- end }}

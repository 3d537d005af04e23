# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0

{{- include "deucalion.addDefaults" . }}
{{- $service := .Values.service }}
{{- $labels := merge (include "deucalion.nodeLabels" . | fromJson) (include "deucalion.serviceLabels" . | fromJson) $service.labels }}
{{- $selector := include "deucalion.nodeLabels" . }}
# The Service for clients. It routes to ready nodes only. While no node has a quorum, the remaining
# nodes count as ready.
apiVersion: v1
kind: Service
{{ include "deucalion.metadata" (list . (dict "labels" $labels "annotations" $service.annotations)) }}
spec:
  {{- $options := pick $service "type" "clusterIP" "externalIPs" "externalTrafficPolicy" "ipFamilies" "ipFamilyPolicy" "loadBalancerClass" "loadBalancerIP" "loadBalancerSourceRanges" "sessionAffinity" }}
  {{- include "deucalion.fields" $options | trim | nindent 2 }}
  selector: {{ $selector }}
  ports:
  - name: http
    port: {{ int $service.port }}
    targetPort: http
    {{- if eq .Values.serviceMesh "istio" }}
    appProtocol: tcp # Istio would infer HTTP/1.1 from the name, but the port also serves gRPC or TLS
    {{- end }}
    {{- if and $service.nodePort (ne $service.type "ClusterIP") }}
    nodePort: {{ int $service.nodePort }}
    {{- end }}
---
# The headless Service for peer discovery. It includes nodes that are not ready, because a node
# cannot become ready without its peers.
apiVersion: v1
kind: Service
{{ include "deucalion.metadata" (list . (dict "name" (print (include "deucalion.fullname" .) "-nodes"))) }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{ $selector }}
  ports:
  - {name: cluster, port: 9190, targetPort: cluster}
  {{- if eq .Values.serviceMesh "istio" }}
  # Scrapes and backups address single pods. Istio uses mutual TLS for those connections only if a
  # headless Service lists the port as TCP.
  - {name: tcp-http, port: 9090, targetPort: http}
  {{- end }}

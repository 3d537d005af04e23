# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0

# deploy/kubernetes with TLS, passwords and roles. It needs the three Secrets that
# docs/how-to/kubernetes.md describes. The roles are in configmap.yaml. If you replace prometheus.yml,
# keep the scheme, tls_config and basic_auth of its job "deucalion".
#
# The kubelet has no client certificate, so web.yml must not require one, or set client_allowed_sans.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [../kubernetes]
patches:
- path: configmap.yaml
- path: statefulset-patch.yaml
  target: {kind: StatefulSet, name: deucalion}

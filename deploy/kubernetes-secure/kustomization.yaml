# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0

# deploy/kubernetes with TLS, passwords and roles. It needs the three Secrets that
# docs/how-to/kubernetes.md describes.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [../kubernetes]
patches:
- path: configmap.yaml
- path: statefulset-patch.yaml
  target: {kind: StatefulSet, name: deucalion}

# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0

# A component that lets OpenShift choose the pods' user and groups, as its security context
# constraint restricted-v2 requires.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
- patch: |
    apiVersion: apps/v1
    kind: StatefulSet
    metadata: {name: deucalion}
    spec: {template: {spec: {securityContext: {runAsUser: null, runAsGroup: null, fsGroup: null}}}}

# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0

# A component for the forced recovery that docs/how-to/recovery.md describes. The overlay names
# the surviving pod's ordinal in the key "survivor" of a ConfigMap deucalion-recovery.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources: [cronjob.yaml]
patches:
# With one replica, only the survivor starts. An empty pod could otherwise take the only machine
# that reaches the survivor's volume.
- target: {kind: StatefulSet, name: deucalion}
  patch: '[{"op": "add", "path": "/spec/ordinals", "value": {"start": 0}}]'
- patch: |
    apiVersion: v1
    kind: ConfigMap
    metadata:
      name: deucalion-recovery
      annotations: {config.kubernetes.io/local-config: "true"}
replacements:
- source: {kind: ConfigMap, name: deucalion-recovery, fieldPath: data.survivor}
  targets:
  - select: {kind: StatefulSet, name: deucalion}
    fieldPaths: [spec.ordinals.start]
  - select: {kind: CronJob, name: deucalion-recover}
    fieldPaths: [spec.jobTemplate.spec.template.spec.volumes.0.persistentVolumeClaim.claimName]
    options: {delimiter: "-", index: 2}
- source: {kind: StatefulSet, name: deucalion, fieldPath: "spec.template.spec.containers.[name=deucalion].image"}
  targets:
  - select: {kind: CronJob, name: deucalion-recover}
    fieldPaths: [spec.jobTemplate.spec.template.spec.containers.0.image]

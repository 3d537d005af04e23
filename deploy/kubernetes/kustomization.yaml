# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0

# Apply with "kubectl apply --kustomize deploy/kubernetes". Use an overlay to set the namespace, the
# image and the volume size. On OpenShift, add the component deploy/kubernetes-openshift.
#
# To serve under a path, add --web.external-url, and add the path to the three probes and to the
# metrics_path of the job "deucalion".
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
labels:
- pairs: {app.kubernetes.io/name: deucalion}
resources:
- access.yaml
- secret.yaml
- configmap.yaml
- services.yaml
- statefulset.yaml
- poddisruptionbudget.yaml
- networkpolicy.yaml
images:
- name: deucalion
  newTag: 0.10.0-dev

# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0

# Imports the volume of the chart prometheus-community/prometheus, after Prometheus has stopped. See
# docs/how-to/kubernetes.md.
#
# If the nodes need a password, mount a credentials file, and add --http.config.file to the command.
# On GKE Autopilot, request enough ephemeral-storage for the temporary copies in /tmp.
apiVersion: batch/v1
kind: Job
metadata: {name: import}
spec:
  backoffLimit: 0
  template:
    spec:
      restartPolicy: Never
      securityContext: {runAsNonRoot: true, seccompProfile: {type: RuntimeDefault}}
      containers:
      - name: import
        image: registry.example.com/deucalion:0.10.0-dev
        command: [deucalion, import, "--url=deucalion-0.deucalion-nodes:9090", /prometheus]
        securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
        volumeMounts: [{name: old, mountPath: /prometheus, readOnly: true}, {name: tmp, mountPath: /tmp}]
      volumes:
      - {name: old, persistentVolumeClaim: {claimName: prometheus-server}}
      - {name: tmp, emptyDir: {}}

# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0

apiVersion: batch/v1
kind: CronJob
metadata:
  name: deucalion-recover
spec:
  # Only a template for "kubectl create job --from", because applying files must never force a
  # recovery. February 31 never comes, even if the CronJob is resumed.
  schedule: 0 0 31 2 *
  suspend: true
  jobTemplate:
    spec:
      backoffLimit: 0
      template:
        metadata:
          # The proxy of a service mesh would keep the Job from finishing.
          labels: {sidecar.istio.io/inject: "false"}
          annotations: {linkerd.io/inject: disabled, openshift.io/required-scc: restricted-v2}
        spec:
          restartPolicy: Never
          automountServiceAccountToken: false
          # The user is that of the image, or on OpenShift that of the namespace, as for the nodes.
          securityContext: {runAsNonRoot: true, seccompProfile: {type: RuntimeDefault}}
          tolerations: [{operator: Exists, effect: NoSchedule}] # the volume decides on the machine
          containers:
          - name: recover
            image: deucalion
            command: [deucalion, recover, --yes, /data/deucalion]
            securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
            terminationMessagePolicy: FallbackToLogsOnError
            resources:
              requests: {memory: 256Mi}
              limits: {memory: 4Gi} # as for a node, because the command replays the log
            volumeMounts: [{name: data, mountPath: /data}]
          volumes:
          - name: data
            persistentVolumeClaim: {claimName: data-deucalion-N}

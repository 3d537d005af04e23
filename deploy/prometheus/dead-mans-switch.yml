# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0

# A dead man's switch. Add this file to rule_files of the cluster itself, not of the Prometheus that
# monitors it. The alert fires as long as the cluster evaluates rules and reaches its Alertmanagers.
# Route it to an external heartbeat service that pages when notifications stop. Set both
# group_interval and repeat_interval well below the timeout of that service, because Alertmanager
# repeats a notification only when it flushes the group, which happens every group_interval (5
# minutes by default).
#
#   route:
#     routes:
#     - matchers: [alertname="DeucalionDeadMansSwitch"]
#       receiver: heartbeat
#       group_wait: 0s
#       group_interval: 1m
#       repeat_interval: 1m
groups:
- name: deucalion-dead-mans-switch
  interval: 30s
  rules:
  - alert: DeucalionDeadMansSwitch
    expr: vector(1)
    labels:
      severity: none
    annotations:
      summary: 'This alert always fires.'
      #> Act when this alert **stops**, because rules are then not evaluated, or notifications are
      #> not delivered. Check in turn that the *Alerts* page shows it as firing, that
      #> `/api/v1/alertmanagers` lists your Alertmanagers, and that they [pass it to the
      #> receiver](monitoring.md#dead-mans-switch). Repair the first step that fails.
      description: 'If it stops, rules are not being evaluated or notifications are not being delivered. Either the cluster is down, or the path to or from Alertmanager is broken.'
      runbook_url: https://github.com/deucaliondb/deucalion/blob/main/docs/how-to/runbooks.md#deucaliondeadmansswitch

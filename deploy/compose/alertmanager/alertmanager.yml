# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0

# Alerts are visible in Alertmanager but are not sent anywhere. The dead man's switch has its own
# route, for an external heartbeat service. Its group_interval and repeat_interval must both be
# shorter than the timeout of that service.
route:
  receiver: nobody
  group_by: [alertname, job]
  routes:
  - matchers: [alertname="DeucalionDeadMansSwitch"]
    receiver: heartbeat
    group_wait: 0s
    group_interval: 1m
    repeat_interval: 1m
receivers:
- name: nobody
- name: heartbeat

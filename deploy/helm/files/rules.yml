# See deploy/prometheus/dead-mans-switch.yml.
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

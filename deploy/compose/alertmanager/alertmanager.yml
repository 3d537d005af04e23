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

# The rest of this file is generated.
inhibit_rules:
# A node that is cut off reports a quorum loss, while the majority reports that node as down.
- source_matchers: ['alertname="DeucalionNodeDown"']
  target_matchers: ['alertname="DeucalionNoQuorum"']
  equal: [cluster, job, instance]
# A muted alert still inhibits others, so DeucalionNoQuorum must mute only those of its own node.
- source_matchers: ['alertname=~"Deucalion(NodeDown|NoQuorum|DiskLow|StateMachineFailed)"']
  target_matchers: ['alertname=~"Deucalion(NodeNotReady|NodeDegraded|NodeStale|ProposalsFailing|DutyFailing|IslandMergeFailing|HistoryNotShipped)"']
  equal: [cluster, job, instance]
- source_matchers: ['alertname=~"Deucalion(StateMachineFailed|Restarting)"']
  target_matchers: ['alertname="DeucalionNodeDown"']
  equal: [cluster, job, instance]
- source_matchers: ['alertname="DeucalionDiskLow"']
  target_matchers: ['alertname=~"Deucalion(DiskFullSoon|FlushFailing|SnapshotFailing)"']
  equal: [cluster, job, instance]
- source_matchers: ['alertname="DeucalionFlushFailing"']
  target_matchers: ['alertname=~"Deucalion(SnapshotFailing|ProposalsFailing|MemtablesWaiting)"']
  equal: [cluster, job, instance]
- source_matchers: ['alertname="DeucalionNodeDegraded"']
  target_matchers: ['alertname=~"Deucalion(NodeNotReady|ProposalsFailing|LogWriteSlow|StoredRulesFailing)"']
  equal: [cluster, job, instance]
- source_matchers: ['alertname="DeucalionNodeDegraded"', 'reason="bucket_access"']
  target_matchers: ['alertname=~"DeucalionHistory(NotShipped|Unreadable)"']
  equal: [cluster, job, instance]
- source_matchers: ['alertname="DeucalionConfigurationReloadFailed"']
  target_matchers: ['alertname=~"Deucalion(NodeDegraded|RolesReloadFailed)"', 'reason=~"|.*_differs?"']
  equal: [cluster, job, instance]
- source_matchers: ['alertname=~"Deucalion(ConfigurationReloadFailed|NodeDegraded)"', 'reason=~"|.*_differs?"']
  target_matchers: ['alertname="DeucalionConfigurationDiffers"']
  equal: [cluster, job]
- source_matchers: ['alertname="DeucalionFilesDiffer"']
  target_matchers: ['alertname=~"Deucalion(ConfigurationDiffers|SettingDiffers|RolesDiffer)"']
  equal: [cluster, job]
- source_matchers: ['alertname="DeucalionNewSeriesRefused"']
  target_matchers: ['alertname=~"Deucalion(SeriesNearLimit|SamplesRefused)"']
  equal: [cluster, job]
# The remaining rules matter only with the optional alerts.
- source_matchers: ['alertname=~"Deucalion(NodeDown|NoQuorum|DiskLow)"']
  target_matchers: ['alertname=~"Deucalion(NoFailureTolerance|RulesHeld|DigestIncomplete)"']
  equal: [cluster, job]
- source_matchers: ['alertname="DeucalionClockOff"']
  target_matchers: ['alertname="DeucalionNodeDegraded"', 'reason="clock"']
  equal: [cluster, job, instance]
- source_matchers: ['alertname="DeucalionConfigurationDiffers"']
  target_matchers: ['alertname=~"Deucalion(SettingDiffers|RolesDiffer)"']
  equal: [cluster, job]
- source_matchers: ['alertname=~"DeucalionRemoteWrite(Behind|Losing)"']
  target_matchers: ['alertname=~"DeucalionRemoteWrite(Failing|Dropping)"']
  equal: [cluster, job, remote_name]
- source_matchers: ['alertname=~"Deucalion(RemoteWriteBehind|SnapshotFailing|NodeDown)"']
  target_matchers: ['alertname="DeucalionRaftLogLarge"']
  equal: [cluster, job]

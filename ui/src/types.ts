// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Response types of /api/v1. The types shared with Prometheus are documented at
// https://prometheus.io/docs/prometheus/latest/querying/api/.

export type Labels = Record<string, string>;

export type Sample = [time: number, value: string];
/** A histogram bucket. boundaries is 0 for (a, b], 1 for [a, b), 2 for (a, b) and 3 for [a, b]. */
export type Bucket = [boundaries: number, lower: string, upper: string, count: string];
export interface Histogram {
  count: string;
  sum: string;
  buckets?: Bucket[];
}

export interface Stats {
  timings: Record<string, number>;
  samples: Record<string, number>;
}

export interface InstantSeries {
  metric: Labels;
  value?: Sample;
  histogram?: [number, Histogram];
  values?: Sample[];
  histograms?: [number, Histogram][];
}

export type QueryData =
  | { resultType: 'vector' | 'matrix'; result: InstantSeries[]; stats?: Stats }
  | { resultType: 'scalar' | 'string'; result: Sample; stats?: Stats };

export interface RangeSeries {
  metric: Labels;
  values?: Sample[];
  histograms?: [number, Histogram][];
}
export interface RangeData {
  resultType: 'matrix';
  result: RangeSeries[];
  stats?: Stats;
}

export interface ExemplarSeries {
  seriesLabels: Labels;
  exemplars: { labels: Labels; value: string; timestamp: number }[];
}

export type Metadata = Record<string, { type: string; help: string; unit: string }[]>;

export type AlertState = 'firing' | 'pending' | 'inactive' | 'unknown';
export interface Alert {
  labels: Labels;
  annotations: Labels;
  state: AlertState;
  activeAt?: string;
  keepFiringSince?: string;
  value: string;
}
export interface Rule {
  type: 'alerting' | 'recording';
  name: string;
  query: string;
  labels?: Labels;
  health: 'ok' | 'unknown' | 'err';
  lastError?: string;
  held?: 'full';
  evaluationTime: number;
  lastEvaluation: string;
  // The remaining fields are set for alerting rules only.
  state?: AlertState;
  duration?: number;
  keepFiringFor?: number;
  annotations?: Labels;
  alerts?: Alert[];
}
export interface RuleGroup {
  name: string;
  file: string;
  interval: number;
  limit: number;
  rules: Rule[];
  evaluationTime: number;
  lastEvaluation: string;
}

export interface Target {
  discoveredLabels: Labels;
  labels: Labels;
  scrapePool: string;
  scrapeUrl: string;
  globalUrl: string;
  lastError: string;
  lastScrape: string;
  lastScrapeDuration: number;
  health: 'up' | 'down' | 'unknown';
  scrapeInterval: string;
  scrapeTimeout: string;
  node: string;
}
export interface Targets {
  activeTargets: Target[];
  droppedTargets: { discoveredLabels: Labels; scrapePool: string }[];
  activeTargetCounts?: Record<string, Record<Target['health'], number>>; // Only with countsOnly.
  droppedTargetCounts: Record<string, number> | null;
  discoveryErrors?: DiscoveryError[]; // Only with countsOnly.
}
export interface DiscoveryError {
  scrapePool: string;
  error: string;
  nodes: string[];
}
export interface RelabelRule {
  action: string;
  source_labels?: string[];
  separator: string;
  regex: string;
  modulus?: number;
  target_label?: string;
  replacement: string;
}
export interface RelabelStep {
  rule: RelabelRule;
  output: Labels;
  keep: boolean;
}

export interface Count {
  name: string;
  value: number;
}
export interface TSDBStatus {
  headStats: { numSeries: number; numLabelPairs: number; chunkCount: number; minTime: number; maxTime: number };
  seriesCountByMetricName: Count[];
  labelValueCountByLabelName: Count[];
  memoryInBytesByLabelName: Count[];
  seriesCountByLabelValuePair: Count[];
}
export interface Block {
  ulid: string;
  minTime: number;
  maxTime: number;
  stats: { numSamples?: number; numSeries?: number; numChunks?: number; numTombstones?: number; numHistogramSamples?: number };
  compaction: { level: number; sources?: string[] };
}

export interface Notice {
  text: string;
  date: string;
  active: boolean;
}

export type Role = 'leader' | 'follower' | 'nonvoter' | 'unreachable';
export interface ClusterNode {
  id: string;
  role: Role;
  raft_address: string;
  http_address: string;
  version: string;
  applied_index: number;
  commit_index: number;
  lag: number;
  voter: boolean;
  alive: boolean;
  blocks_bytes: number;
  level: number;
  config_hash?: string;
  reload_error?: string;
  /** error says why the node does not run the current pushed configuration. */
  pushed_config?: { error?: string };
  /** Cluster-wide settings whose value on this node differs from the value in effect. */
  settings_differences?: { setting: string; value: string; in_effect: string; inherited_from?: string[] }[];
  /** Faults that leave the node running but unable to do part of its work. */
  degraded?: { reason: string; detail: string; since: string }[];
  /** limit_bytes is 0 if the node has no limit. */
  memory?: { limit_bytes: number; consumers: { name: string; bytes: number; allowance_bytes?: number }[] };
  /** since is set only while the node is in island mode. */
  island?: { since?: string };
  /** The number of targets whose first scrape waits for its turn. */
  waiting_targets?: number;
  recovering?: string;
  disk?: string;
  clock_offset_seconds: number;
  damaged?: string;
  err?: string;
  catch_up?: {
    snapshot: string;
    source: string;
    index: number;
    fetch_bytes: number;
    fetched_bytes: number;
    kept_bytes: number;
    started: string;
    err?: string;
  };
  snapshot_time?: string;
  elections?: { time: string; leader: string; term: number }[];
  digest?: { index: number; time: string; result: string; differing: boolean };
  /** Set if the node's previous process crashed. doing lists the operations that were in flight. */
  last_end?: { at: string; used_bytes?: number; limit_bytes?: number; doing: Work[] };
  /** The state of long-term storage. Set only if object storage is configured. */
  history?: History;
}
/** A time range in Unix milliseconds. to is exclusive. */
export interface Range {
  from: number;
  to: number;
}
export interface History {
  /** The time ranges that the node stores locally. */
  local: Range[];
  // The remaining fields describe the object storage.
  blocks: number;
  bytes: number;
  ranges: Range[];
  /** The end of the last uploaded range. All local data before it has been uploaded. */
  until: number;
  /**
   * The number of deletes and imports that the blocks do not reflect yet. changed has their ranges.
   */
  changes?: number;
  changed?: Range[];
  /** Blocks that another writer uploaded. They are read-only until they are adopted. */
  foreign_blocks?: number;
  /**
   * The number of blocks that must be adopted before deletes or retention can be applied to them.
   */
  awaiting_adoption?: number;
  warnings?: string[];
  // Only the leader reports the remaining fields.
  missing?: Range[];
  err?: string;
}
/** An operation that was in flight: a scrape, rule evaluation, read or write. */
export interface Work {
  kind: string;
  name: string;
}
/** One replica of an HA pair. */
export interface Sender {
  name: string;
  /** The time of its newest sample, in Unix milliseconds. */
  newest: number;
  /** The number of series for which it is the elected replica. */
  series: number;
}
/** A section of the configuration or a cluster-wide setting. omitted counts further items. */
export interface ConfigSection {
  section: string;
  items?: string[];
  omitted?: number;
  /** The voters that have the value in effect, if the node is new and has no vote on it. */
  inherited_from?: string[];
}
export type RolloutState = 'agrees' | 'differs' | 'reload_failed' | 'pending' | 'unreachable';
export interface Rollout {
  /** The hash of the agreed configuration. Empty while none is agreed. */
  in_effect: string;
  /** The current version of the pushed configuration. */
  version?: number;
  agreed: boolean;
  nodes: { id: string; state: RolloutState; version?: number; detail?: string; differences?: ConfigSection[]; own?: ConfigSection[] }[];
}
export type Severity = 'critical' | 'warning' | 'info';
export interface Cluster {
  /** What the caller may do on the node that has responded. */
  access?: { admin_api: boolean; admin_role: boolean; can_sign_in: boolean };
  /** Set if that node was removed from the cluster. */
  removed?: string;
  configuration: Rollout;
  leader: string;
  cluster_id: string;
  level: number;
  /** Set while the log format level is held so that an upgrade can be undone. */
  held_upgrade?: { level: number; until: string; release: string };
  voters: number;
  reachable_voters: number;
  /** The number of additional voters that can fail without losing quorum. */
  failure_tolerance: number;
  /**
   * Series usage. limit is absent if there is no limit. short names a node that is low on memory,
   * which causes new series to be rejected.
   */
  series?: { used: number; limit?: number; limited_by?: string; short?: string; top: { metric: string; series: number; label?: string }[] };
  senders?: Sender[];
  /** The problems of the cluster, most severe first. */
  findings: { severity: Severity; node?: string; text: string; remedy?: string }[];
  nodes: ClusterNode[];
}

export interface RetentionStatus {
  policy: string;
  paused: boolean;
  warnings?: string[];
  /** The last rule has an empty selector, and applies to all other series. */
  rules: { match: string; retention: string; cutoff?: number }[];
  /** The time limits are only set with a bucket. */
  limits?: { size_bytes?: number; nodes?: string; bucket?: string };
  undo_window?: string;
  /** Set during the undo window after a change of the retention. */
  hidden?: {
    changes?: string[];
    until: number;
    incomplete?: string;
    rules: { match: string; samples: number; series: number; local_bytes: number; bucket_bytes: number; min_time?: number; max_time?: number; removed_from: number }[];
  };
}

/** A group of the rules API, as listed by /api/v1/rule_sources. */
export interface StoredGroup {
  namespace: string;
  name: string;
  error?: string; // Why the leader does not evaluate the group.
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// The answers of /api/v1. Those of Prometheus: https://prometheus.io/docs/prometheus/latest/querying/api/

export type Labels = Record<string, string>;

export type Sample = [time: number, value: string];
/** boundaries: 0 (a, b], 1 [a, b), 2 (a, b), 3 [a, b] */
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
  evaluationTime: number;
  lastEvaluation: string;
  // alerting rules only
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
  droppedTargetCounts: Record<string, number> | null;
}
export interface RelabelStep {
  rule: Record<string, unknown>;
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
  /** Cluster-wide settings for which this node is configured with another value than the one in effect. */
  settings_differences?: { setting: string; value: string; in_effect: string }[];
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
  /** How the run before this one ended, if it had no time to say so. */
  last_end?: { at: string; used_bytes?: number; limit_bytes?: number; doing: Work[] };
  held_back?: (Work & { nodes: string[]; until: string })[];
  /** Only with an object storage. */
  history?: History;
}
/** Times in ms; to is exclusive. */
export interface Range {
  from: number;
  to: number;
}
export interface History {
  /** What the node has itself. */
  local: Range[];
  // The rest is of the object storage.
  blocks: number;
  bytes: number;
  ranges: Range[];
  /** Up to here it has all that the nodes had. */
  until: number;
  /** How many deletes and imports are not in the blocks yet, and where. */
  changes?: number;
  changed?: Range[];
  /** Blocks that another writer uploaded. They are read-only until they are adopted. */
  foreign_blocks?: number;
  /** Blocks for which deletes or retention wait for adoption. */
  awaiting_adoption?: number;
  warnings?: string[];
  // These only the leader knows.
  missing?: Range[];
  err?: string;
}
export interface Work {
  kind: string;
  name: string;
}
/** One of several replicas that send the same series. */
export interface Sender {
  name: string;
  /** Time of its newest sample in ms. */
  newest: number;
  /** How many series have their samples from it. */
  series: number;
}
export interface Cluster {
  leader: string;
  cluster_id: string;
  level: number;
  voters: number;
  reachable_voters: number;
  /** How many more voters may fail while writes go on. */
  failure_tolerance: number;
  /** limit: none if there is none. short: a node that is short of memory, for which no new series are taken. */
  series?: { used: number; limit?: number; limited_by?: string; short?: string; top: { metric: string; series: number; label?: string }[] };
  senders?: Sender[];
  nodes: ClusterNode[];
}

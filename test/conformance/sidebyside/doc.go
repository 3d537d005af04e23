// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package sidebyside runs a cluster and a stock Prometheus, of the release that Deucalion is built
// on, with the same configuration, targets and rules. It compares their series, rules, alerts and
// the shapes of all API responses. DEUCALION_DURATION sets how long both run (default 40s;
// "make sidebyside" uses 10m).
//
// The starts_*.go files ingest start timestamps by every protocol, and compare every read path.
//
// The debian_*.go files exchange samples with Debian's older Prometheus by remote write, in both
// directions. "make deps" installs it.
//
// # Known differences
//
// docs/reference/differences.md has the differences that a user who migrates will notice. The minor
// ones are in the lists of exceptions of these tests and of package parity, and below.
//
// Ingestion:
//
//   - A remote write 1.0 request with invalid labels gets status 400 instead of 204, so that a 2xx
//     status means that every sample was stored. The response has the Written headers of 2.0, so
//     that the sender can count what was stored.
//   - An OTLP request whose commit fails, and any write whose body times out or is cut off, gets
//     status 503, so that the sender retries.
//   - Content-Type may have spaces, quotes and any case, as RFC 9110 allows. A remote-write body of
//     another version than the header names gets status 415 instead of 204, because nothing is
//     stored.
//   - OTLP exponential histograms keep their zero threshold, which Prometheus discards. It must be
//     between 0 and 1e100.
//   - OTLP deltas are added to the newest stored sample, so that a restart or five idle minutes do
//     not reset a counter.
//   - Exemplars may come in any order within a request, and one that is out of order is stored even
//     if another has the same timestamp. Remote write 2.0 stores series that have only exemplars or
//     metadata, and reports each exemplar that is not stored with status 400.
//   - At the series limit, a stale marker for a series that is not in memory is rejected, because
//     it would create the series.
//   - With created-timestamp-zero-ingestion, no zero is stored before an earlier sample of the same
//     request, where it would count as a reset.
//   - Blocks that are moved into the data directory are imported, so that all nodes have them. The
//     retention does not remove the originals.
//
// Scraping:
//
//   - The offset within the interval does not depend on the host name, because targets move between
//     the nodes.
//   - A series that one target stops exposing gets no stale marker if another target has written it
//     since. Series and targets that disappear during a restart do get one.
//   - The name lookup and the connection must succeed within scrape_timeout. Prometheus keeps
//     connecting afterward, and uses that connection for the next scrape.
//   - A reload does not wait for scrapes in flight, and discards those of a removed job.
//   - prometheus_target_scrape_pool_targets counts only the targets of one node. Failures of
//     target_limit appear in scrape_failure_log_file.
//   - A discovery update syncs only the jobs with changed or invalid targets, so
//     prometheus_target_scrape_pool_sync_total rises less often, and
//     prometheus_sd_updates_delayed_total stays 0.
//   - To protect the memory of the node, a response of HTTP service discovery is limited to 1/32 of
//     the memory or 256 MiB, and body_size_limit defaults to 1 GiB on a node without a memory
//     limit. That discovery does not use HTTP/2.
//
// Rules:
//
//   - Alerts are sent after their samples are committed. They wait at most 10 seconds for the
//     commit, and are also sent if it fails.
//   - An evaluation that was in progress during a leader change may be missing for some rules. A
//     late evaluation sees old timestamps that a later scrape has exposed, so an alert without
//     "for" that counts such series can fire briefly.
//   - A new leader resends the firing alerts, and those that resolved in the last 15 minutes. It
//     omits the resolutions from before a quorum loss, because an island may have fired those
//     alerts again.
//   - If all nodes were down for more than a minute plus the shortest group interval, alerts are
//     restored as in Prometheus. Rules then wait up to 30 seconds for the first scrapes and
//     senders.
//   - Groups with the same name are distinguished by their rules and paths.
//
// Remote write and remote read:
//
//   - If a batch that the cap on batch_send_deadline has sent early gets status 429, it is tried
//     again at the configured deadline, even without retry_on_http_429.
//   - A shutdown waits at most 7 seconds for remote_write and 3 for notifications, because the next
//     leader resumes both.
//   - prometheus_remote_storage_queue_highest_timestamp_seconds includes the backlog in the Raft
//     log, so that it keeps rising while the queue is full. Until a queue has sent data, its
//     highest sent timestamp is the start of its backlog instead of 0.
//   - A streamed /api/v1/read sends the chunks as each node has stored them, so their boundaries,
//     empty histogram buckets and the type of a stale marker can differ between nodes.
//   - /api/v1/read omits the data of remote_read endpoints, because a reader that also has those
//     endpoints would get their series twice.
//   - If a remote_read endpoint has another value at the same timestamp, the local sample wins.
//     Between endpoints, the first one in the configuration wins.
//
// Queries:
//
//   - The empty buckets that native histograms omit are also missing from /federate, from remote
//     read unless it is streamed, and from the sample counts of statistics and limits. If all
//     observations are in the zero bucket, histogram_fraction(0, 1, h) is 0.5 where Prometheus may
//     give 1.
//   - The counter reset hint of a native histogram is "unknown", except for gauges, because it
//     depends on the chunks. A reset is therefore still detected after its sample has been deleted.
//   - An empty native histogram from /federate is read back as a native histogram instead of a
//     classic one.
//   - At most 8 entries of metadata are kept per metric family and hour.
//   - The query log omits the steps that come from the result cache. A query that is stalled on
//     object storage or remote_read does not count toward --query.max-concurrency.
//   - /api/v1/status/tsdb describes the replicated series instead of a head. Its chunkCount differs
//     between nodes, as does seriesTouched in the statistics of a query without the feature
//     query-cost.
//   - /api/v1/read and /federate support all four matcher types on external labels.
//
// Admin API:
//
//   - delete_series and clean_tombstones reject a parameter such as dry_run, which Prometheus
//     ignores, so that an intended preview deletes nothing.
//   - delete_series is atomic across its selectors, and also deletes exemplars. A deleted sample is
//     stored again if its target still exposes it with the same timestamp.
//   - delete_series, clean_tombstones and snapshot wait for all nodes, except for those that are
//     down or catching up.
//   - /api/v2/admin/tsdb of Prometheus 2.0 to 2.21 is still served.
//
// Flags and configuration:
//
//   - A reload fails if the TLS files of a new job are missing. --config.auto-reload waits until
//     the files stop changing.
//   - If --config.file is not set and prometheus.yml is missing, built-in defaults apply.
//   - stale_series_compaction_threshold is ignored with a warning. /api/v1/status/flags shows the
//     defaults of ignored flags.
//   - 0 selects the default for --query.timeout, --query.max-samples and
//     --alertmanager.notification-queue-capacity.
//   - --auto-gomemlimit also follows the memory.high of the cgroup, above which the kernel
//     throttles the process. Unless GOGC or runtime.gogc is set, a node adjusts the target of the
//     garbage collector to its load, up to 75.
//   - storage.tsdb.chunk_encoding.floats applies only to new blocks, once all nodes can read the
//     encoding.
//   - --scrape.discovery-reload-interval does not delay changes of the cluster membership.
//
// HTTP server:
//
//   - Query and label responses use a faster gzip level, and can be up to about 30% larger.
//   - The listeners do not offer Multipath TCP, because it slows down plain TCP connections.
//   - rate_limit in --web.config.file is shared by all listen addresses.
//   - /api/v1/notifications describes only the node that responds, which counts as starting until
//     it has caught up.
//   - Outside /api/v1, HEAD works wherever GET does, and a trailing slash gets status 404 instead
//     of a redirect. /favicon.ico and /manifest.json do not exist, because they belong to the UI of
//     Prometheus.
package sidebyside

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package prompatch contains every patch that Deucalion applies to the Prometheus libraries. A
// patch is code that depends on something Prometheus does not promise in its API: a private field,
// a package variable, a span name, or the order of calls inside a function. Review this package
// whenever the Prometheus dependency is upgraded.
//
//	File                Entry point         Purpose                          Guarded by
//	active_alerts.go    UpdateAlerts        restore alerts after a failover  TestUpdateAlerts
//	config_defaults.go  ConfigDefaults      let flags set config defaults    TestConfigDefaults
//	evaluation.go       InstallPointPools   memory follows the sample count  TestPointPools
//	evaluation.go       WithCheckpoint      let the PromQL engine yield      TestWithCheckpoint
//	evaluation.go       WithSampleLimit     a sample limit for each query    TestWithSampleLimit
//	expression.go       NewStatementQuery   evaluate a part of a query       TestNewStatementQuery
//	expression.go       ReplaceExpression   stream a query                   TestReplaceExpression
//	interrupt.go        InstallInterrupts   enable Interruptible             TestInterruptible
//	interrupt.go        Interruptible       cancel a query within a series   TestInterruptible
//	label_bytes.go      ShortLabels         decode labels with one copy      TestShortLabels
//	private_field.go    privateField        checked access for other patches TestPrivateField
//	queue_manager.go    QueueManager        remote write without a WAL       TestQueueManager
//	queue_shard.go      CallingShard        prove delivery, stop at once     TestCallingShard
//	tracer_hook.go      InstallTracerHook   enable WithCheckpoint            TestTracerHookForwardsSpans
//
// The comment on each patch says why it exists, what it relies on in Prometheus, what happens if
// that changes, which tests guard it, and which upstream change would make it unnecessary.
// TestTableIsComplete compares the table with the code.
//
// Importing this package changes nothing. The patches that affect the whole process take effect
// when their Install function is called. These functions are idempotent, so several servers or
// tests can share a process. The other patches affect only the object or the call that they are
// applied to.
//
// TestPatchesAreConfined fails if other product code starts to use the same techniques.
//
// # Other code that depends on internals
//
// This code relies on the behavior or the formats of Prometheus, so it can still compile after an
// upgrade that breaks it. The guarding tests are in parentheses.
//
//   - query/eval: the engine's arithmetic, series order, sample counts and annotations
//     (make test-conformance).
//   - query: the engine's rough memory per sample, and the order of its Select
//     calls (TestChargeFollowsHeap, TestQueriesOfPrometheusTests).
//   - query/cache*.go: which expressions and annotations depend on other steps (make
//     differential).
//   - storage/seriesutil/compact.go: FloatHistogram.Compact (TestCompactMatchesPrometheus).
//   - storage/blocks, storage/blockfile: index and chunk formats (TestWritersMatchTSDB,
//     TestReadsMatchTSDB).
//   - storage/blockfile/blockread*.go: a panic in tombstone intervals; where a head cuts its chunks
//     (TestTSDBStillPanics, TestHeadCompaction).
//   - history/migrate: the reader of a head's out-of-order samples (TestReplayHeadAppliesDeletes).
//   - storage/memtable, storage/querier: XOR and histogram chunk encodings; series selection
//     (TestFloatsAreXORChunks, TestSteadyEncoderMatchesTSDB, TestXORIterator,
//     TestHistogramIterator, TestSelectMatchesTSDB).
//   - history/store: the layout of index and chunk files (TestResultsMatchTSDB).
//   - api/remotewrite: the wire formats; OTLP translator settings (FuzzDecodeV1, FuzzDecodeV2,
//     TestOTLPSideBySide).
//   - api: federation, console and lifecycle handlers (TestFederationSideBySide,
//     TestRoutesSideBySide).
//   - monitor/scrape, monitor/rules: requests to targets and Alertmanagers
//     (TestTargetsLeaveFaultyNodes, TestNotificationsSideBySide).
//   - monitor/discovery: the behavior and the metrics of file discovery; a discovery manager that
//     starts providers without Run (TestFilesMatchPrometheus, TestHTTPResponsesAreDecodedInTurns).
//   - monitor/scrape: the behavior and the settings of the scrape loop; text parsers that return parts
//     of their input (TestScrapesMatchPrometheus, TestEverySettingIsHandled).
//   - monitor/island/limit.go: the memory of a TSDB series (TestLocalStoreStaysWithinMemory).
//   - api/web: the exporter toolkit's web configuration
//     (TestAllWebConfigKeysAreApplied).
//
// This code matches error texts or metric names:
//
//   - monitor/scrape/reachability.go: "Content-Type" (TestTargetsLeaveFaultyNodes).
//   - monitor/remote: the HTTP status and body in errors; queue metrics (TestOverlapIsResent,
//     TestForwarding); "WAL" in log messages (TestQueueHasNoWAL).
//   - storage/errors.go, internal/durable: "checksum" (TestScrubOnDemand).
//   - history/migrate/wal.go: WAL replay metrics and warnings (TestReplayHeadReportsCorruption).
//   - monitor/rules/rulestore: rule validation errors (TestInvalidGroups).
//   - internal/libmetrics: globally registered metrics (TestSideBySide).
package prompatch

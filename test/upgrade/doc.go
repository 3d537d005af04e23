// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package upgrade tests compatibility with data that other versions wrote. This version must return
// every sample from the data directories, buckets, backups and island stores of all releases. It
// must reject a data directory in a newer format and leave it unchanged.
//
// Tests that call lastRelease build the binary of the last release, and upgrade running clusters.
// TestUndoUpgrade also goes back, so that release must read what this version has stored. More such
// tests are in test/deploy and test/e2e/runbook, because they depend on the fixtures of those
// suites. Earlier releases are never built: only their recordings are opened.
//
// coverage_test.go names the test for each archive, and fails if a release lacks a recording. The
// TestMake functions record fixtures with the binary in DEUCALION_BIN, and need the build tag
// "record". A fixture must never be regenerated.
//
// testdata holds one archive per release. Each is the data directory of a node that was killed, so
// it contains both a snapshot and a log to replay. A JSON file of the same name holds the node's
// query results from before the kill. test/tools/scripts/fixture.sh creates these fixtures.
//
// testdata/*/elections holds HA elections that begin in the snapshot and end in the log, for the
// rules of log format level 12.
//
// testdata/*/replay holds a Raft log with the requests that the log format levels treat
// differently.
//
// testdata/*/outage holds three nodes, one of which has samples from island mode to merge. In
// testdata/v0.6-spilled, it has saved them from memory. TestMakeSpill recorded that. In
// testdata/v0.8-logged-writers, only its log has the writers. TestMakeLoggedWriters recorded that.
// outage-samples.json has all samples after the merge. The binary of the release has read them, or
// that of 0.8.0 for a recording from between two releases.
//
// testdata/*/bucket holds uploaded blocks and a backup, both of which this version must restore.
//
// testdata/v0.6/aged-* hold backups of a tiny server after three years: with a long retention time,
// with a retention policy, and with a bucket. TestMakeAgedBackups recorded them.
//
// testdata/4d36677/marks, testdata/v0.1-level9/catalog and testdata/v0.4-level15/lineage each hold a
// data directory together with its bucket. TestMakeMarks, TestMakeCatalog and TestMakeLineage
// recorded them.
//
// testdata/4d36677/lagging holds three nodes with unequal logs. testdata/4d36677/histograms holds
// three nodes in the middle of a scrape of an HA pair. testdata/4d36677/history has an unfinished
// delete in a bucket, and testdata/4d36677/expired-migration a migration whose samples have
// expired. In testdata/v0.7/jobs, two jobs scrape the same targets. Their recorders are in
// record_old_test.go.
//
// testdata/v0.4-level15/members holds the set of scraping nodes. TestMakeScrapeMembers recorded it.
//
// testdata/v0.6-level17/removals holds a removed node and user snapshots. TestMakeRemovals recorded it.
//
// testdata/v0.6-level18/pushed holds a Raft snapshot with pushed series. TestMakePushed recorded it.
//
// testdata/*/config holds a node with pushed configuration, and its backup.
//
// testdata/*/inheritance holds a node whose retention has outlasted the nodes that had it.
//
// testdata/*/migration holds a node that has migrated half of a block that was added between deletes.
//
// testdata/*/init holds a directory of "deucalion init". Its keys and passwords are only for these
// tests, which check the certificates at the time of the recording. That of v0.7-generations is
// the first with generations.
//
// testdata/v0.6-level19/schedule holds a node with a backup schedule and the file web-security.
// TestMakeSchedule recorded it.
//
// testdata/v0.7-checkpoints/unfinished holds a backup with the digests of its blocks, and the
// checkpoint of a second backup that was killed after two blocks.
//
// testdata/v0.8-level21/definitions holds series that were defined before their samples, and a request
// that spans three hours. TestMakeDefinitions recorded it.
//
// testdata/v0.9-gaps holds a node with required features and a widened out-of-order window, and an
// incomplete backup. Their recorders are in record_gaps_test.go.
//
// TestSurface compares this version with the surface.json of the last release, which lists its
// flags, commands, routes, metrics, alerts and JSON fields.
//
// docs/contributing/releasing.md maps the versions to their commits and to the names in testdata.
package upgrade

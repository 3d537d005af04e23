// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package upgrade tests compatibility with data that other versions wrote. This version must return
// every sample from the data directory of a released version. It must reject a data directory in a
// newer format and leave it unchanged.
//
// Tests that call fromReleases build the binaries of releases, and upgrade running clusters.
// TestUndoUpgrade also goes back, so 0.6.0 and later must read what this version has stored. Two
// such tests are elsewhere, because they depend on the fixtures of their suites:
// TestContainerUpgrade in test/deploy/compose, and TestRevertUpgrade in test/e2e/runbook.
//
// The TestMake functions record fixtures, and need the build tag "record".
//
// testdata holds one archive per release. Each is the data directory of a node that was killed, so
// it contains both a snapshot and a log to replay. A JSON file of the same name holds the node's
// query results from before the kill. test/tools/scripts/fixture.sh creates these fixtures, and they must
// never be regenerated.
//
// testdata/*/elections holds HA elections that begin in the snapshot and end in the log, for the
// rules of log format level 12.
//
// testdata/*/outage holds three nodes, one of which has samples from island mode to merge. In
// testdata/v0.6-spilled, it has saved them from memory. TestMakeSpill recorded that.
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
// testdata/4d36677/{history,expired-migration,histograms,lagging}, testdata/v0.6/receiver-* and
// testdata/v0.7/jobs were recorded with the binaries of those releases. See record_old_test.go.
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
// TestSurface compares this version with testdata/*/surface.json, which lists the flags, commands,
// routes, metrics, alerts and JSON fields of each release.
//
// docs/contributing/releasing.md maps the versions to their commits and to the names in testdata.
package upgrade

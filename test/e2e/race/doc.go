// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package race runs a cluster in which all features work at the same time, so that the race detector
// sees them: scraping, rules, notifications, remote_write, uploads to a bucket, HA deduplication,
// island mode and the API. They must keep working through a reload and through changes of leader.
//
// "make test-race" sets DEUCALION_RACE=1, which builds the nodes with the race detector. A node
// exits on its first data race, and the test then fails with the report.
package race

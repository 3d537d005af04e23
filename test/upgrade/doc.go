// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package upgrade starts this version on the data directories that released versions
// have left behind, and on such as only a later version could have left: the former
// must give all their samples back, the latter must be refused and stay as they are.
//
// testdata holds one archive a release, of a node that was killed, so that there is a
// snapshot and a log to replay, and beside it what the node answered before. They are
// made by test/scripts/fixture.sh and never made anew.
//
// testdata/4d36677/marks and testdata/v0.1-level9/catalog each hold a data directory together with
// its bucket. TestMakeMarks and TestMakeCatalog recorded them, with DEUCALION_FIXTURE set.
//
// TestSurface compares this version with testdata/*/surface.json: the flags, commands, routes,
// metrics, alerts and JSON fields of each release. v0.1 is commit febe96c.
package upgrade

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package testseed

// regressions lists the seeds that have failed, by the name of the top-level test. Every run of
// that test without exploration includes them.
//
// A seed that ever failed is added here, in the commit that fixes the bug, and is never removed.
// It stays even if the bug was in the test.
var regressions = map[string][]uint64{
	"TestOutages": {
		4, // A restarted node with an empty state committed a scrape without its slot.
		1, // A backfill added a scrape to a slot that a make-up scrape had filled.
	},
	"TestTwin": {
		1373247301, // An HA sender without samples is in the state, but not in the status.
	},
}

// firstSeeds holds the first of the consecutive seeds that fill a run after its regressions.
// Tests that are not listed start at 1.
var firstSeeds = map[string]uint64{
	// The five logs up to 1373247305 contain all the rare events that the test requires.
	"TestTwin": 1373247302,
}

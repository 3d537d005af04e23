// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package testseed

// regressions lists the seeds that have failed, by the name of the top-level test. Every run of
// that test without exploration includes them.
//
// A seed that ever failed is added here, in the commit that fixes the bug, and is never removed.
// It stays even if the bug was in the test.
//
// Seeds of the simulation do not belong here, because they do not repeat a run. Its findings become
// fixed scenarios; see test/simulation/doc.go.
var regressions = map[string][]uint64{
	// A merge with a later part of a block overtook an earlier part.
	"TestFirstWriteWins": {18, 21, 28},
	"TestHALoneSender": {
		27,  // A firing alert in a hanging shard was ended by a later pending one.
		164, // A gauge was taken for a counter when a sender that once had a partner changed its name.
		175, // The same after a second change of name.
	},
	// The rules of the election are frozen, so a new deviation belongs in TestHAKnownDeviations.
	"TestHAQueries": {
		1,    // Queries saw the rules of a standby with an empty disk.
		6,    // After an outage, the late series of a histogram came from a standby.
		9,    // A standby that had lost a target ended series that the elected replica still sent.
		14,   // A restarted replica took over from one that lagged, and left a gap.
		17,   // A counter went back at a takeover by a new replica.
		24,   // A series that was late at first stayed with a standby permanently.
		33,   // A crash lost part of a scrape, and later samples made it look complete.
		54,   // Rules were not recognized as such if one replica lagged.
		63,   // Queries saw part of a scrape.
		67,   // An alert was both pending and firing after a takeover.
		82,   // A replica that was elected again could not complete its earlier scrapes.
		134,  // A standby's first scrape after stale markers looked complete too early.
		157,  // A recorded counter went back at a long interval.
		182,  // A stale marker yielded to a much later scrape.
		213,  // A replica was forgotten during an outage, so its late series came from a standby.
		331,  // A query showed the rules of the wrong one of two standbys.
		437,  // A late series did not complete a scrape that was an epoch of its own.
		454,  // A returning replica overtook the first samples of new series.
		469,  // A series in a stuck queue was no longer awaited after the lookback.
		481,  // A gap was filled with the other state of an alert.
		489,  // A sample was stored at the time of a marker from the same entry.
		510,  // A query ended a series because both replicas lagged.
		670,  // A query showed up == 0 because the healthy replica lagged.
		680,  // A filled gap lacked the stale marker from the same entry.
		686,  // The first scrapes of two replicas were both stored, a millisecond apart.
		697,  // A restarted standby took over from one that lagged, and left a gap.
		713,  // Filling a gap without an out-of-order window stored part of a histogram.
		810,  // The end of the pending state kept the firing state from filling a gap.
		824,  // The firing state overtook the pending one, and both were stored.
		832,  // A recorded value that fell was dropped while the standby lagged.
		2023, // A recorded counter went back at a takeover by a renamed replica.
		2096, // An alert that had ended on a standby delayed the end of a firing one.
		3108, // The pending alert of a restarted replica replaced the firing one of a lagging one.
		3214, // The same with a recorded series.
		4061, // A query found no up at a long interval, because the standby's 0 was still held.
		5150, // Filling a long gap made a recorded counter go back.
		5160, // At a 1 s interval, an ordinary lag exceeded the held samples.
		5169, // A replica that had just returned was taken for one that had delivered a backlog.
		5204, // A crash lost the end of the pending state, so an alert had both states.
		5278, // Only the part of a scrape that arrived once the interval was known filled a gap.
		5857, // Part of a scrape from a replica with a hung queue filled a short gap.
	},
	"TestPower": {
		// After a full disk, a catch-up never finished because each offer was of a newer snapshot.
		// The test also took an I/O error during the computation of a checksum for corruption.
		2,
	},
	"TestRandomQueries": {
		2, // The series limit counted info series without samples.
		3, // An optional reservation left no memory for the series that info selects.
		6, // The test expected a fixed order from a single step that precedes the end.
	},
	"TestScrapesMatchPrometheus": {
		14,         // A NUL byte after a series became a part of the TYPE line that the parser got again.
		47, 56, 68, // The second comments of a family in a response lost the fields of the first ones.
	},
	"TestTwinMarkers": {
		// The model ended a series whose marker had the time of its last sample.
		667977446, 667977451, 667977475,
	},
	"TestTwin": {
		1373247301, // An HA sender without samples is in the state, but not in the status.
		1373247320, // The model filled a gap with an expired standby sample.
	},
}

// firstSeeds holds the first of the consecutive seeds that fill a run after its regressions.
// Tests that are not listed start at 1.
var firstSeeds = map[string]uint64{
	// The regressions and the logs up to 1373247304 contain all the rare events that the test requires.
	"TestTwin": 1373247302,
}

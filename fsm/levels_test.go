// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

// The first log format level with each feature. The models of the tests use these, and not
// legacyRules, so that they notice a changed rule.
const (
	levelLoneExemplars   = 5
	levelEndedSeries     = 6
	levelHistory         = 6
	levelStartTimestamps = 7
	levelHADedup         = 8
	levelOwnership       = 9
	levelForget          = 10
	levelFamilies        = 11
	levelStrictElections = 12
	levelLoneMarkers     = 13
	levelScrapedSeries   = 13
	levelGracePeriod     = 14
	levelUndoWindow      = 15
	levelErasure         = 17
	levelExemplarWindow  = 18
	levelLabelSegments   = 19
	levelJobSlots        = 20
	levelWholeBacklog    = 20
	levelWholeWrites     = 21
)

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package entry

// Level is the newest log format level that this binary supports. It is raised whenever the log may
// contain something that older binaries cannot apply: a new kind of entry, or new semantics for an
// existing one. A cluster uses the level in Settings.MinVersion, which the leader raises once every
// member supports the new level and the upgrade is confirmed.
const Level = 21

// LevelPreviousRelease is the level of the last release before this one, and the lowest at which a
// cluster serves. As long as a cluster is at that level, its nodes must store nothing that the release
// cannot read, so that it can be downgraded. It equals Level until this version adds a level.
const LevelPreviousRelease = 21

// PreviousRelease names the release of LevelPreviousRelease in messages.
const PreviousRelease = "0.9.0"

// CanServe reports whether a cluster with these settings may serve. Below that level, its nodes only
// replicate and apply the log, until a leader raises it. So only package fsm knows the older levels.
func (s Settings) CanServe() bool { return s.MinVersion >= LevelPreviousRelease }

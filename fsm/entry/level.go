// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package entry

import "github.com/deucaliondb/deucalion/internal/coordination/kv"

// Level is the newest log format level that this binary supports. It is raised whenever the log may
// contain something that older binaries cannot apply: a new kind of entry, or new semantics for an
// existing one. A cluster uses the level in Settings.MinVersion, which the leader raises once every
// member supports the new level and the upgrade is confirmed.
const Level = 21

// LevelPreviousRelease is the level of the last release before this one, and the lowest at which a
// cluster serves. As long as a cluster is at that level, its nodes must store nothing that the release
// cannot read, so that it can be downgraded. It equals Level until this version adds a level.
const LevelPreviousRelease = 20

// CanServe reports whether a cluster with these settings may serve. Below that level, its nodes only
// replicate and apply the log, until a leader raises it. So only package fsm knows the older levels.
func (s Settings) CanServe() bool { return s.MinVersion >= LevelPreviousRelease }

// LevelOldestHeld is the level of 0.6.0, the oldest release to which an upgrade can be undone. A
// cluster keeps this level or any higher one until the upgrade is confirmed. Meanwhile its nodes must
// store nothing that the release with that level cannot read, also if the upgrade skipped a release.
const LevelOldestHeld = 16

// LevelWholeWrites is the first level at which an append may only define series, and at which its
// samples do not move the time bound against each other. With that, any scrape or request can be one
// entry.
const LevelWholeWrites = 21

// LevelWholeBacklog is the first level at which the retention cutoff leaves idle series to Forget
// entries, which wait until remote write has sent their samples.
const LevelWholeBacklog = 20

// LevelJobSlots is the first level at which each job has its own scrape slots for a target, and at
// which a rejected sample with its own timestamp earns its series no stale marker.
const LevelJobSlots = 20

// LevelLabelSegments is the first level at which snapshots keep the labels of series in segments. It
// changes no entry, but an older node could not catch up from such a snapshot.
const LevelLabelSegments = 19

// LevelScrapeShares is the first level at which a scraping node may have a part of its share of the
// targets. Nodes of a lower level would disagree about the owners.
const LevelScrapeShares = 19

// LevelExemplarWindow is the first level at which the out-of-order window applies to exemplars.
const LevelExemplarWindow = 18

// LevelErasure is the first level at which a delete also drops exemplars, and at which the cluster
// can forget its deletes.
const LevelErasure = 17

// LevelLateScrapes is the first level at which a ScrapeSlot may have the fields Late and Untracked.
const LevelLateScrapes = 16

// LevelRulesByName is the first level at which queries recognize the rule results of HA replicas by
// their names, and not only by their equal timestamps.
const LevelRulesByName = 16

// LevelUndoWindow is the first level at which the state records the retention times in effect, so
// that shortening them can be undone.
const LevelUndoWindow = 15

// LevelInheritance is the first level at which new nodes inherit the settings in effect.
const LevelInheritance = 15

// LevelLineage is the level from which the bucket catalog records the lineage of rewritten blocks.
const LevelLineage = 15

// LevelGracePeriod is the first level at which a change of the retention policy can be undone, and
// at which a size limit removes expired samples first.
const LevelGracePeriod = 14

// LevelAgreedConfig is the first level at which the key-value store holds the agreed configuration.
// An older leader would not update it.
const LevelAgreedConfig = 13

// LevelScrapedSeries is the first level at which a ScrapeSlot may name its job, and the state
// records the series of each target.
const LevelScrapedSeries = 13

// LevelLoneMarkers is the first level at which a stale marker is stored even if its series is not
// in the series table.
const LevelLoneMarkers = 13

// LevelRetentionRules is the first level at which samples can expire by selector.
const LevelRetentionRules = 12

// LevelRuleGroups is the first level at which the key-value store may hold rule groups. An older
// node would store them, but would stop evaluating them whenever it is the leader.
const LevelRuleGroups = kv.LevelStoredRuleGroups

// LevelStrictElections is the first level at which HA deduplication holds a minute of samples at
// short intervals, holds back the rule results of a restarted replica for longer, ends an alert
// state whose stale marker was lost, does not thin a lone sender that changes its name after it had
// a partner, and leaves a gap if filling it would store part of a histogram or reset a counter.
const LevelStrictElections = 12

// LevelFamilies is the first level at which HA deduplication elects one replica per metric family
// instead of per series.
const LevelFamilies = 11

// LevelForget is the first level at which idle series are dropped regardless of the out-of-order
// window. See Forget.
const LevelForget = 10

// LevelOwnership is the first level at which the bucket catalog records the owner of each block,
// Settings carries the values that a majority of the voters agrees on, and the retention cutoff
// can be lowered.
const LevelOwnership = 9

// LevelLoneExemplars is the first level at which an append keeps the exemplars of series without
// recent samples. Restoring a backup produces such exemplars.
const LevelLoneExemplars = 5

// LevelEndedSeries is the first level at which a delete drops the series that it leaves without
// recent samples, and at which a stale marker does not create a series. Such series would use up
// capacity that others need. See also LevelLoneMarkers.
const LevelEndedSeries = 6

// LevelSlots is the first level at which an append may carry a scrape ScrapeSlot.
const LevelSlots = 6

// LevelTerms is the first level at which the state records which log it was built from. See
// snapshot.Terms.
const LevelTerms = 6

// LevelHADedup is the first level at which an append may name the HA replica that sent it.
const LevelHADedup = 8

// LevelStartTimestamps is the first level at which samples may have start timestamps, both in the
// log and in blocks, and at which blocks may have XOR2 chunks.
const LevelStartTimestamps = 7

// LevelHistory is the first level at which deletes and imports are recorded for long-term storage.
const LevelHistory = 6

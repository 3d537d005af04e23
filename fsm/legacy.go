// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"github.com/prometheus/common/model"

	"github.com/deucaliondb/deucalion/fsm/dedup"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/kv"
	"github.com/deucaliondb/deucalion/fsm/seriestable"
	"github.com/deucaliondb/deucalion/storage"
)

// This file holds all that Apply does differently below the newest log format level. An offline
// migration could not replace it, because a stopped node does not know which of its last entries are
// committed, and a lagging follower still receives old entries.
//
// The rules of a released level must never change, or a replay would give other samples.

// legacyRules names the deviations of a log format level from the newest one, whose value is zero.
type legacyRules struct {
	// dropsLoneExemplars: an append drops the exemplars of series without recent samples.
	dropsLoneExemplars bool
	// markersCreateSeries: every stale marker creates its series.
	markersCreateSeries bool
	// keepsEmptiedSeries: a delete leaves the series that it has emptied in the series table.
	keepsEmptiedSeries bool
	// scrapesLackSlots: a scrape cannot be told from the write of a client.
	scrapesLackSlots bool
	// lacksHistory: deletes and imports are not recorded for long-term storage.
	lacksHistory bool
	// lacksTermHashes: the state does not record which log it was built from.
	lacksTermHashes bool
	// lacksOwnership: the state forgets a delete once the bucket has it, and does not record the
	// last import.
	lacksOwnership bool
	// electsPerSeries: HA deduplication follows dedup.Pair instead of dedup.Tracker.
	electsPerSeries bool
	// laxElections: elections lack the rules of dedup.Tracker.SetStrict.
	laxElections bool
	// dropsLoneMarkers: a stale marker is only stored if its series is in the series table.
	dropsLoneMarkers bool
	// lacksScrapedSeries: the state does not record the series of each target.
	lacksScrapedSeries bool
	// rulesByTimestamps: queries recognize the rule results of HA replicas only by equal timestamps.
	rulesByTimestamps bool
	// deleteKeepsLabels: a delete leaves exemplars, and series that only a standby replica has sent.
	deleteKeepsLabels bool
	// lacksExemplarWindow: the out-of-order window does not apply to exemplars.
	lacksExemplarWindow bool
	// cutoffDropsSeries: the retention cutoff drops idle series, even if remote write needs them.
	cutoffDropsSeries bool
	// jobsShareSlots: the scrapes of all jobs compete for the slots of a target.
	jobsShareSlots bool
	// marksRejected: a rejected sample with its own timestamp earns its series a stale marker.
	marksRejected bool
	// splitsWrites: an append cannot only define series, and each of its samples raises
	// minValidTime for the next.
	splitsWrites bool
}

func rulesAt(level uint32) legacyRules {
	return legacyRules{
		dropsLoneExemplars:  level < 5,
		markersCreateSeries: level < 6,
		keepsEmptiedSeries:  level < 6,
		scrapesLackSlots:    level < 6,
		lacksHistory:        level < 6,
		lacksTermHashes:     level < 6,
		lacksOwnership:      level < 9,
		electsPerSeries:     level < 11,
		laxElections:        level < 12,
		dropsLoneMarkers:    level < 13,
		lacksScrapedSeries:  level < 13,
		rulesByTimestamps:   level < 16,
		deleteKeepsLabels:   level < 17,
		lacksExemplarWindow: level < 18,
		cutoffDropsSeries:   level < 20,
		jobsShareSlots:      level < 20,
		marksRejected:       level < 20,
		splitsWrites:        level < 21,
	}
}

// legacy returns the rules of the level in effect.
func (f *FSM) legacy() legacyRules { return rulesAt(f.replicated.settings.Load().MinVersion) }

// convertState prepares the state for the level of next, before those settings take effect.
func (f *FSM) convertState(next entry.Settings) {
	from, to := f.legacy(), rulesAt(next.MinVersion)
	if from.lacksTermHashes && !to.lacksTermHashes {
		f.replicated.terms.reset(initialTermSum, nil)
	}
	if from.lacksOwnership && !to.lacksOwnership {
		f.savePastDeletes()
	}
	if from.electsPerSeries && !to.electsPerSeries {
		f.replicated.table.Load().ConvertPairs(f.replicated.maxT.Load())
	}
	if from.jobsShareSlots && !to.jobsShareSlots {
		f.moveSlotsToJobs()
	}
}

// savePastDeletes copies the delete log into the key-value store of a cluster with a bucket.
// The blocks that those deletes have replaced are reviewed next, and must not bring samples back.
func (f *FSM) savePastDeletes() {
	// Every earlier version with a bucket has written the upload position.
	if !kv.UploadPosition.Exists(f) {
		return
	}
	var changes kv.Changes
	for _, d := range f.replicated.deletes.list {
		kv.HistoryPastDeletes.Set(&changes, kv.HexID(d.Index), d.Payload)
	}
	if f.replicated.deletes.since == 0 {
		kv.HistoryPastComplete.Set(&changes, kv.Marker{})
	}
	f.replicated.values.apply(changes)
}

// PastDeletes returns the deletes that savePastDeletes has saved in log order, and whether they
// are all that the cluster ever applied. The caller deletes the keys once it has recorded them.
func (f *FSM) PastDeletes() (deletes []Change, complete bool, keys []string, err error) {
	for _, item := range kv.HistoryPastDeletes.List(f) {
		key := kv.HistoryPastDeletes.Key(item.ID).Name()
		keys = append(keys, key)
		if key == kv.HistoryPastComplete.Name() {
			complete = true
			continue
		}
		c, err := DecodeChange(kv.HistoryChanges.Key(item.ID).Name(), item.Value)
		if err != nil {
			return nil, false, nil, err
		}
		// Skip the internal deletes of lowerCutoff, which only remove samples that retention had
		// dropped.
		matchesAll := len(c.Selectors) == 1 && len(c.Selectors[0]) == 1 && c.Selectors[0][0].Value == ".*"
		if c.Mint != storage.NoTime || !matchesAll {
			deletes = append(deletes, c)
		}
	}
	return deletes, complete, keys, nil
}

// moveSlotsToJobs gives each job its own spans, because a target may be changing its node just
// then. Spans do not name their job, so a target of several jobs starts without any.
func (f *FSM) moveSlotsToJobs() {
	byTarget := map[string][]entry.ScrapeSlot{}
	for _, s := range f.ScrapedTargets() {
		id := kv.HexID(s.Target)
		byTarget[id] = append(byTarget[id], s)
	}
	var changes kv.Changes
	for _, spans := range scrapeSpans.List(f) {
		scrapeSpans.Delete(&changes, spans.ID)
		jobs := byTarget[spans.ID]
		if len(jobs) == 1 {
			scrapeSpans.Key(jobTargetID(jobs[0])).Set(&changes, spans.Value)
		}
	}
	f.replicated.values.apply(changes)
}

// deduplicate applies the rule of dedup.Pair. It reports whether a replica's sample is dropped
// because the other replica's sample covers the same scrape. If it is not, the caller must still admit
// it. An earlier standby sample may be stored to fill a gap.
func (a *appendOp) deduplicate(u pendingSample, s *seriestable.Series) (bool, error) {
	p := s.Pair(true)
	before, last := p.Holder, s.LastT().Load()
	down := u.x.H == nil && u.x.FH == nil && u.x.V == 0 && s.Labels.Get(model.MetricNameLabel) == "up"
	v := p.Next(u.x, down, a.sender, last)
	a.f.replicated.table.Load().Senders.MoveSeries(before, p.Holder)
	if before != 0 && p.Holder != 0 && before != p.Holder {
		a.f.metrics.replicaChanges.Inc()
	}
	b := v.Bridge
	if b != nil && b.T >= a.f.replicated.minValidTime {
		_, effect, err := a.f.admit(&a.gap, s.Ref(), s.Labels, last, b.Sample)
		if err != nil {
			return false, err
		}
		if effect {
			a.storeSample(s, last, b.Sample, b.By)
			a.recordExtra(s.ID, b.Sample)
		}
	}
	if v.Hole > 0 {
		before, after, err := a.f.replicated.store.Around(s.Labels, u.x.T, v.Hole*3/2)
		if err != nil {
			return false, err
		}
		v.Twin = !dedup.FillsGap(u.x.T, v.Hole, before, after)
	}
	if v.Twin {
		a.dedup.deduplicated = append(a.dedup.deduplicated, u.pos)
	}
	return v.Twin, nil
}

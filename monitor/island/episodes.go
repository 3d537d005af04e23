// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package island

import (
	"path/filepath"
	"time"
)

// The samples of an outage are those that were written during it, but a timestamp can be much older
// than its write: a scrape has the time of its start, a target can expose timestamps, and rules can
// have a query_offset. A fixed margin that covered these would also merge what a node wrote while it
// was only cut off from a working cluster. The store therefore records where each episode starts.

const (
	// maxSampleDelay is how far a timestamp may lie before its outage. TSDB rejects older samples too,
	// except while it is empty.
	maxSampleDelay = time.Hour
	// maxEpisodes limits the record of a node that keeps restarting. Further episodes have only the
	// outageMargin.
	maxEpisodes = 16
)

// episodeStart is the state of the local store at the start of an episode.
type episodeStart struct {
	Since time.Time `json:"since"`
	// After is the time of the newest sample from earlier episodes, or zero if there was none.
	After time.Time `json:"after,omitzero"`
}

// mint returns the oldest timestamp that belongs to the outage in a store with the given episodes.
// A store of an older version has none.
func (o outage) mint(episodes []episodeStart) int64 {
	from := o.From.Add(-outageMargin).UnixMilli()
	mint := from
	for _, e := range episodes {
		startedInOutage := from <= e.Since.UnixMilli() && e.Since.UnixMilli() < o.maxt()
		if startedInOutage {
			mint = min(mint, e.After.UnixMilli()+1)
		}
	}
	return max(mint, from-maxSampleDelay.Milliseconds())
}

func (s *store) episodesFile() string { return filepath.Join(s.dir, "episodes.json") }

// startEpisode must be called before the episode writes its first sample.
func (s *store) startEpisode(now time.Time) {
	if s.hasUnopenedSamples() {
		return // The end of the earlier episodes is unknown.
	}
	start := episodeStart{Since: now, After: s.newest()}
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.episodes) < maxEpisodes {
		s.episodes = append(s.episodes, start)
	}
}

// episodeStarts returns the recorded episodes, oldest first. The caller must not modify them.
func (s *store) episodeStarts() []episodeStart {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.episodes
}

// loadEpisodes reads the episodes of an earlier process. It must be called before the store is shared.
func (s *store) loadEpisodes() error {
	var episodes []episodeStart
	if err := readJSON(s.episodesFile(), &episodes); err != nil {
		return err
	}
	s.episodes, s.savedEpisodes = episodes, len(episodes)
	return nil
}

// saveEpisodes writes the episodes if there is a new one. Calls must not overlap.
func (s *store) saveEpisodes() error {
	episodes := s.episodeStarts()
	if len(episodes) == s.savedEpisodes {
		return nil
	}
	if err := writeJSON(s.episodesFile(), episodes); err != nil {
		return err
	}
	s.savedEpisodes = len(episodes)
	return nil
}

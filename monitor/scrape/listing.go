// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/dustin/go-humanize/english"
	"github.com/prometheus/prometheus/scrape"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/protocol"
)

// The list of all targets is put together from the nodes' shares, which change at different times.
// A node therefore keeps listing a target for a while after it has moved. If a node is gone, the
// replicated state shows what the list lacks, because it knows every target that has been scraped.

// listOverlap is how long a node lists a target that has left it. It covers the time that the new
// owner needs to learn of the move, and ends before that node's first result makes the entry stale.
const listOverlap = minMoveInterval

// discoveryWarmUp is how long after its start a node may not have discovered all targets.
const discoveryWarmUp = 30 * time.Second

// key returns the same value on all nodes.
func (id targetID) key() uint64 { return id.hash ^ jobKey(id.job) }

// RecentTargets returns, by job, the discovered targets that this node has or had within listOverlap.
func (s *Scraper) RecentTargets() map[string][]*scrape.Target {
	recent, inv := map[string][]*scrape.Target{}, s.inventory.Load()
	s.schedule.mu.Lock()
	defer s.schedule.mu.Unlock()
	for key, t := range s.schedule.byKey {
		_, discovered := inv.targets[t.id]
		switch {
		case !discovered:
		case t.loop != nil:
			recent[t.id.job] = append(recent[t.id.job], t.loop.Target)
		case key == t.id.key() && time.Since(t.until) < listOverlap:
			recent[t.id.job] = append(recent[t.id.job], t.former)
		}
	}
	return recent
}

// share serves protocol.ScrapeShareCall.
func (s *schedule) share(q protocol.ShareQuery) (report protocol.ShareReport) {
	start, inv := time.Now().Add(-q.Period), s.inventory.Load()
	s.mu.Lock()
	defer s.mu.Unlock()
	for key, t := range s.byKey {
		_, discovered := inv.targets[t.id]
		if t.isWaiting() && (q.Job == "" || q.Job == t.id.job) {
			report.Waiting++
		}
		if q.Job != "" && q.Job != t.id.job || key != t.id.key() {
			continue
		}
		if t.until.After(start) || time.Since(t.until) < listOverlap {
			report.Former = append(report.Former, key)
		}
		switch {
		case !discovered:
			report.Removed = append(report.Removed, key)
		case t.since.After(start), t.loop == nil && t.until.After(start):
			report.Moving = append(report.Moving, key)
		case t.loop != nil:
			report.Listed = append(report.Listed, key)
			if t.loop.Target.Health() == scrape.HealthUnknown || t.shownAt.After(start) {
				report.Unknown = append(report.Unknown, key)
			}
			if t.scrapedAt.IsZero() || t.scrapedAt.After(start) {
				report.NoMetadata = append(report.NoMetadata, key)
			}
		}
	}
	return report
}

// Share describes the targets of a job, or of all jobs if it is empty, that this node has had since
// start. A node sends it after its list, which saves ListWarnings a second round trip.
func (s *Scraper) Share(start time.Time, job string) []byte {
	text, _ := json.Marshal(s.schedule.share(protocol.ShareQuery{Period: time.Since(start), Job: job})) // It has only numbers.
	return text
}

// ListWarnings describes what may be wrong with a list of the targets of a job, or of all jobs if it
// is empty, that the given nodes have returned since start. If metadata is set, the list is that of
// the targets' metadata. shares has the results of Share by node, and the other nodes are asked.
func (s *Scraper) ListWarnings(
	ctx context.Context, nodes []string, shares map[string][]byte, start time.Time, job string, metadata bool,
) (warnings []string) {
	reports, err := s.askShares(ctx, nodes, shares, start, job)
	if err != nil {
		return []string{"targets may be missing: " + err.Error()}
	}
	faults := findListFaults(s.expectedTargets(job, start), reports, metadata)
	if faults.waiting > 0 {
		warnings = append(warnings, "the first scrape of "+english.Plural(faults.waiting, "target", "")+" is waiting for its turn, because the nodes are busy with new series")
	}
	if faults.missing > 0 {
		warnings = append(warnings, english.Plural(faults.missing, "target", "")+" may be missing until another node has taken over")
	}
	if metadata && faults.repeated > 0 {
		warnings = append(warnings, english.Plural(faults.repeated, "target", "")+" may be listed twice while moving between nodes")
	}
	if !metadata && faults.unknown > 0 {
		warnings = append(warnings, "the health of "+english.Plural(faults.unknown, "target", "")+" is unknown until the next scrape, after a move or a restart")
	}
	if metadata && faults.noMetadata > 0 {
		warnings = append(warnings, "the metadata of "+english.Plural(faults.noMetadata, "target", "")+" is missing until the next scrape, after a move or a restart")
	}
	return warnings
}

func (s *Scraper) askShares(ctx context.Context, nodes []string, shares map[string][]byte, start time.Time, job string) ([]protocol.ShareReport, error) {
	reports, errs := peers.AskAll(nodes, func(id string) (report protocol.ShareReport, err error) {
		q := protocol.ShareQuery{Period: time.Since(start), Job: job}
		switch {
		case id == s.cluster.Roster.ID():
			report = s.schedule.share(q)
		case shares[id] != nil:
			err = json.Unmarshal(shares[id], &report)
		default:
			report, err = callPeer(ctx, s.peers, cluster.Member{ID: id}, protocol.ScrapeShareCall, q)
		}
		if err != nil {
			err = fmt.Errorf("node %s: %w", id, err)
		}
		return report, err
	})
	return reports, errors.Join(errs...)
}

// expectedTargets returns the keys of the targets that have been scraped and still exist. A record
// outlives its target until the leader has written the final stale markers.
func (s *Scraper) expectedTargets(job string, start time.Time) map[uint64]bool {
	inv, expected := s.inventory.Load(), map[uint64]bool{}
	warmingUp := time.Since(s.started) < discoveryWarmUp
	for _, slot := range s.records.ScrapedTargets() {
		id := targetID{slot.Job, slot.Target}
		_, discovered := inv.targets[id]
		_, jobHasTargets := inv.onlyPinned[id.job]
		recent := start.UnixMilli()-slot.At < 2*slot.Every
		awaitsDiscovery := warmingUp && !jobHasTargets && recent
		if (job == "" || job == id.job) && (discovered || awaitsDiscovery) {
			expected[id.key()] = true
		}
	}
	return expected
}

// listFaults holds numbers of targets.
type listFaults struct{ missing, repeated, unknown, noMetadata, waiting int }

// findListFaults ignores the former owners for a list of metadata, which has only the current ones.
func findListFaults(expected map[uint64]bool, reports []protocol.ShareReport, metadata bool) (faults listFaults) {
	listed, moving, former, removed, unknown := map[uint64]int{}, map[uint64]int{}, map[uint64]int{}, map[uint64]int{}, map[uint64]int{}
	add := func(nodes map[uint64]int, keys []uint64) {
		for _, key := range keys {
			nodes[key]++
		}
	}
	for _, r := range reports {
		add(listed, r.Listed)
		add(moving, r.Moving)
		add(removed, r.Removed)
		add(unknown, r.Unknown)
		if !metadata {
			add(former, r.Former)
		}
		faults.waiting += r.Waiting
		faults.noMetadata += len(slices.DeleteFunc(r.NoMetadata, func(key uint64) bool { return !expected[key] }))
	}
	for key := range expected {
		holders := listed[key] + former[key]
		if holders == 0 && removed[key] == 0 {
			faults.missing++
		} else if listed[key]+moving[key] > 1 {
			faults.repeated++
		}
		if holders > 0 && holders == unknown[key] {
			faults.unknown++
		}
	}
	return faults
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scraper

import (
	"context"
	"encoding/binary"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"time"

	"github.com/cespare/xxhash/v2"
	"github.com/prometheus/prometheus/config"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/internal/drift"
)

// This file finds the jobs that a majority of the voters configures differently from this node. The
// node declines such a job as a whole. Each node decides only for itself, so that two nodes with
// different views never leave a job to each other.

const (
	// jobsPath is the peer endpoint that serves pairs of jobKey and hashJob for a node's jobs.
	jobsPath = "/scrape/jobs"
	// seriesPath is the peer endpoint that serves the label hashes of the movable targets that a
	// node does not decline.
	seriesPath = "/scrape/series"
	// seriesMaxAge limits how long a list from seriesPath is used. The labels of a target can change
	// without a change of any published hash.
	seriesMaxAge = 30 * time.Second
)

// jobKey identifies a job. In a set of declined keys, it stands for all targets of the job.
func jobKey(job string) uint64 { return xxhash.Sum64String(job) }

// hashJob returns a hash of the settings that determine which samples the scrapes of a job store.
// It omits the settings that may differ between nodes: service discovery, credentials, TLS, proxies,
// timeouts, and body_size_limit, which depends on the node's memory. Nodes of different versions
// compare their hashes, so the encoding must not change.
func hashJob(c *config.ScrapeConfig) uint64 {
	isSet := func(b *bool) bool { return b != nil && *b }
	return xxhash.Sum64String(fmt.Sprintln(
		fmt.Sprintf("%q %q %q", c.Scheme, c.MetricsPath, c.Params.Encode()), int64(c.ScrapeInterval),
		drift.HashRelabeling(c.RelabelConfigs), drift.HashRelabeling(c.MetricRelabelConfigs),
		c.HonorLabels, c.HonorTimestamps, c.TrackTimestampsStaleness,
		c.SampleLimit, c.TargetLimit, c.LabelLimit, c.LabelNameLengthLimit, c.LabelValueLengthLimit,
		c.NativeHistogramBucketLimit, c.NativeHistogramMinBucketFactor,
		isSet(c.ScrapeNativeHistograms), isSet(c.AlwaysScrapeClassicHistograms), isSet(c.ConvertClassicHistogramsToNHCB),
	))
}

// jobList is the immutable list of this node's jobs.
type jobList struct {
	names []string // Sorted.
	pairs []uint64 // The jobKey and the hashJob of each name.
	hash  string   // The hash of pairs. Empty before the first configuration.
}

func newJobList(configs map[string]*config.ScrapeConfig) *jobList {
	l := &jobList{names: slices.Sorted(maps.Keys(configs))}
	for _, name := range l.names {
		l.pairs = append(l.pairs, jobKey(name), hashJob(configs[name]))
	}
	l.hash = newTargetList(l.pairs).hash
	return l
}

// serveJobs serves jobsPath.
func (s *Scraper) serveJobs(w http.ResponseWriter, _ *http.Request) {
	_ = binary.Write(w, binary.LittleEndian, s.jobs.Load().pairs) // The peer retries on failure.
}

// serveSeries serves seriesPath.
func (s *Scraper) serveSeries(w http.ResponseWriter, _ *http.Request) {
	inv, declined := s.inventory.Load(), s.declined.Load().set
	var series []uint64
	for t := range inv.all {
		if !inv.pinned(t) && !declined[t.key] && !declined[jobKey(t.job.JobName)] {
			series = append(series, t.series)
		}
	}
	slices.Sort(series)
	_ = binary.Write(w, binary.LittleEndian, series) // The peer retries on failure.
}

// jobComparer compares the jobs of this node with those of the voters. Not safe for concurrent use.
type jobComparer struct {
	scraper *Scraper
	// peers includes voters that are down, so that a failure does not hand their targets to a node
	// with the wrong configuration.
	peers map[string]*peerJobs
}

// peerJobs is the last known state of another node's jobs.
type peerJobs struct {
	hash string            // See jobList.
	jobs map[uint64]uint64 // The hashJob of each jobKey.

	series        []uint64 // From seriesPath.
	seriesVersion string   // The peer's hashes when series was fetched.
	seriesFetched time.Time

	failing bool // Whether the last request failed.
}

// outvotedJobs returns the sorted jobs for which a majority of the voters agrees on other settings.
// A voter that lacks a job, or that runs an older version, abstains.
func (c *jobComparer) outvotedJobs(ctx context.Context, members []cluster.Member) (outvoted []string) {
	source, ok := c.scraper.cluster.(interface{ Voters() []string })
	if !ok {
		return nil
	}
	own, voters := c.scraper.jobs.Load(), source.Voters()
	maps.DeleteFunc(c.peers, func(id string, _ *peerJobs) bool { return !slices.Contains(voters, id) })
	for _, m := range members {
		if m.ID != c.scraper.cluster.ID() && slices.Contains(voters, m.ID) {
			c.updateJobs(ctx, m, own)
		}
	}
	for i, name := range own.names {
		var votes []uint64
		for _, p := range c.peers {
			if hash, ok := p.jobs[own.pairs[2*i]]; ok {
				votes = append(votes, hash)
			}
		}
		if drift.Outvoted(own.pairs[2*i+1], votes, len(voters)) {
			outvoted = append(outvoted, name)
		}
	}
	return outvoted
}

func (c *jobComparer) updateJobs(ctx context.Context, m cluster.Member, own *jobList) {
	p := c.peers[m.ID]
	if p == nil {
		p = &peerJobs{}
		c.peers[m.ID] = p
	}
	state, _ := stateAttribute.Get(m).LastKnown()
	if state.JobsHash == p.hash {
		return
	}
	var pairs []uint64
	if state.JobsHash == own.hash {
		pairs = own.pairs
	} else if state.JobsHash != "" {
		var ok bool
		if pairs, ok = c.fetch(ctx, m.ID, jobsPath); !ok {
			return
		}
		state.JobsHash = newTargetList(pairs).hash // The list may be newer than the attribute.
	}
	p.hash, p.jobs = state.JobsHash, map[uint64]uint64{}
	for i := 0; i+1 < len(pairs); i += 2 {
		p.jobs[pairs[i]] = pairs[i+1]
	}
}

// superseded returns the keys of the targets of outvoted jobs whose series another voter offers to
// scrape. Declining is not enough for a target whose URL differs on this node: no peer knows its
// key, so this node would keep it, and two nodes would write the same series.
func (c *jobComparer) superseded(ctx context.Context, members []cluster.Member, inv *inventory, outvoted []string) map[uint64]bool {
	if len(outvoted) == 0 {
		return nil
	}
	ownTargets, _ := c.scraper.comparer.ownHash()
	var lists [][]uint64
	for _, m := range members {
		p := c.peers[m.ID]
		state, _ := stateAttribute.Get(m).LastKnown()
		targets, _ := targetsAttribute.Get(m).LastKnown()
		if p == nil || p.hash == "" || targets == ownTargets || state.CannotCommit || !scrapingAttribute.Get(m).Reported() {
			continue
		}
		if version := targets + "/" + state.DeclinedHash; version != p.seriesVersion || time.Since(p.seriesFetched) > seriesMaxAge {
			series, ok := c.fetch(ctx, m.ID, seriesPath)
			if !ok {
				continue
			}
			p.series, p.seriesVersion, p.seriesFetched = series, version, time.Now()
		}
		lists = append(lists, p.series)
	}
	out := map[uint64]bool{}
	for t := range inv.all {
		if _, found := slices.BinarySearch(outvoted, t.job.JobName); found && !inv.pinned(t) &&
			slices.ContainsFunc(lists, func(series []uint64) bool { return hasKey(series, t.series) }) {
			out[t.key] = true
		}
	}
	return out
}

func (c *jobComparer) fetch(ctx context.Context, id, path string) (_ []uint64, ok bool) {
	list, err := c.scraper.comparer.fetch(ctx, id, path)
	if err != nil && ctx.Err() == nil {
		c.scraper.comparer.failures.Inc()
		if !c.peers[id].failing {
			c.scraper.logger.Warn("Cannot compare the scrape jobs with those of another node, will retry", "other_node", id, "err", err)
		}
	}
	c.peers[id].failing = err != nil
	return list, err == nil
}

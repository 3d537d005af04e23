// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape

import (
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/deucaliondb/deucalion/cluster/health"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/rollout"
)

// registerHealth registers the health checks and the metrics that show which targets this node or
// the cluster fails to scrape.
func (s *Scraper) registerHealth(metrics promauto.Factory) {
	s.cluster.Health.AddHealthCheck(health.CannotScrape, s.scrapeHealth)
	s.cluster.Health.AddHealthCheck(health.ScrapeConfigDiffers, s.configHealth)
	s.cluster.Health.AddHealthCheck(health.DiscoveryDiffers, s.discoveryHealth)
	protocol.WaitingTargetsField.Publish(s.cluster.Reporter, s.schedule.waiting.Load)
	metrics.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "deucalion_scrape_unscraped_targets",
		Help: "Number of targets that this node has discovered and that no node has scraped recently. It is 0 on an unready node.",
	}, s.countUnscraped)
	metrics.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "deucalion_scrape_waiting_targets",
		Help: "Number of this node's targets whose first scrape has waited for its turn for over a second.",
	}, func() float64 { return float64(s.schedule.waiting.Load()) })
	s.memberFailures = metrics.NewCounter(prometheus.CounterOpts{
		Name: "deucalion_scrape_member_commit_failures_total",
		Help: "The leader's failed attempts to commit the set of scraping nodes.",
	})
	metrics.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "deucalion_scrape_declined_targets",
		Help: "Number of targets that this node leaves to other nodes because it cannot scrape them.",
	}, func() float64 { return float64(s.declined.Load().unable) })
	s.applyFailures = metrics.NewCounter(prometheus.CounterOpts{
		Name: "deucalion_scrape_config_apply_failures_total",
		Help: "Total number of times that a reloaded scrape configuration failed to apply when a majority of the voters had loaded it.",
	})
	s.peers.failures = metrics.NewCounter(prometheus.CounterOpts{
		Name: "deucalion_scrape_peer_request_failures_total",
		Help: "Failed requests to other nodes for their target lists or their last scrapes.",
	})
}

func (s *Scraper) scrapeHealth() health.Result {
	switch declined := s.declined.Load(); {
	case s.commits.failing(time.Now()):
		return health.Degradedf("scrapes fail to commit; check the connection to the leader")
	case len(declined.failedPools) > 0:
		return health.Degradedf("scrape pools failed to start (%.200s), such as %s; see the log of the node",
			strings.Join(declined.failedPools, ", "), declined.cause)
	case declined.unable > 0:
		return health.Degradedf("cannot scrape targets that another node reaches (%d in all), such as one of %s; "+
			"check credentials, certificates, proxy settings, DNS and firewall rules", declined.unable, declined.cause)
	}
	return health.OK()
}

// describeFailure describes an error of a job for a health detail. It omits the URL of a request,
// because other nodes see the detail, and URL parameters may hold secrets.
func describeFailure(job string, err error) string {
	var request *url.Error
	if errors.As(err, &request) {
		err = request.Err
	}
	return fmt.Sprintf("job %.100q: %.200s", job, err)
}

func (s *Scraper) configHealth() health.Result {
	const advice = "; finish the rollout, or correct its configuration file and reload it"
	var kept, outvoted []string
	v := s.agreement.View()
	for name, job := range *s.effective.Load() {
		switch {
		case job.kept:
			kept = append(kept, name)
		case v.Inherits(v.Self, string(rollout.Jobs), name) && s.inventory.Load().onlyPinned[name]:
			// The first node's settings of a machine-local job are agreed, but bind no other machine.
		case !v.Allows(rollout.Jobs, name, job.hash):
			outvoted = append(outvoted, name)
		}
	}
	list := func(names []string) string { return strings.Join(slices.Sorted(slices.Values(names)), ", ") }
	switch withheld := s.inventory.Load().withheld; {
	case len(outvoted) > 0:
		return health.Degradedf("the configuration in effect lacks its scrape jobs (%.200s) or has other settings for them, so it leaves their targets to other nodes"+advice, list(outvoted))
	case len(kept) > 0:
		return health.Degradedf("its file changes or removes scrape jobs (%.200s), which keep their previous settings until a majority has the change", list(kept))
	case len(withheld.duplicates) > 0:
		return health.Degradedf("its scrape jobs (%.200s) are not the majority's and would duplicate targets of other jobs, so it skips those"+advice,
			list(withheld.duplicates))
	case len(withheld.statics) > 0:
		return health.Degradedf("the configuration in effect lacks its static targets (%.200s) or has other labels for them, so it skips those"+advice, list(withheld.statics))
	}
	return health.OK()
}

func (s *Scraper) discoveryHealth() health.Result {
	if n := s.comparer.latest().lacking; n > 0 {
		return health.Degradedf("service discovery lacks %d targets that most nodes have discovered", n)
	}
	return health.OK()
}

// coverageSlack is added to two scrape intervals to give the maximum age of a target's latest scrape.
// It covers a failover.
const coverageSlack = 30 * time.Second

// countUnscraped returns the number of this node's targets that no node has scraped recently. It reads
// the replicated state, so that it also finds the gaps that the assignment does not know of.
func (s *Scraper) countUnscraped() (n float64) {
	if s.cluster.Ready() != nil {
		return 0 // The records are out of date.
	}
	scraped := map[targetID]time.Time{}
	for _, slot := range s.records.ScrapedTargets() {
		scraped[targetID{slot.Job, slot.Target}] = time.UnixMilli(slot.At)
	}
	for id, t := range s.inventory.Load().targets {
		idle := min(time.Since(scraped[id]), time.Since(t.discovered))
		if t.reachable && idle > 2*t.interval+coverageSlack {
			n++
		}
	}
	return n
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape

import (
	"errors"
	"maps"
	"net/netip"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/config"

	"github.com/deucaliondb/deucalion/cluster/rollout"
	"github.com/deucaliondb/deucalion/monitor/discovery"
)

// This file decides which settings each job runs with. A node that is reloaded before the majority
// keeps the agreed settings of a job, so that a rollout moves few targets. A node that lacks them
// leaves the job to other nodes; see withhold.go.

// jobConfig is an immutable scrape configuration together with its hashes.
type jobConfig struct {
	*config.ScrapeConfig
	hash         string                    // The job's item in rollout.Jobs.
	statics      rollout.Hashes            // The job's items in rollout.StaticTargets.
	staticLabels map[string]model.LabelSet // By staticID.
	kept         bool                      // Whether it is from before the last reload.
	loaded       bool                      // Whether the files have a job of this name.

	mechanisms discovery.Set // Set by startDiscovery, before the job runs.
}

// jobConfigs holds jobs by name. It is immutable.
type jobConfigs map[string]jobConfig

// register passes the hashes of the jobs that match to set, which is a method of rollout.Registry.
func (jobs jobConfigs) register(set func(rollout.Section, rollout.Hashes), match func(jobConfig) bool) {
	hashes, statics := rollout.Hashes{}, rollout.Hashes{}
	for name, job := range jobs {
		if match(job) {
			hashes[name] = job.hash
			maps.Copy(statics, job.statics)
		}
	}
	set(rollout.Jobs, hashes)
	set(rollout.StaticTargets, statics)
}

// ApplyConfig applies a new configuration. Scrapes in flight continue, unless their job is removed.
// In a cluster, a changed or removed job keeps its settings until a majority of the voters has the
// change.
func (s *Scraper) ApplyConfig(cfg *config.Config) error {
	jobs, err := cfg.GetScrapeConfigs()
	if err != nil {
		return err
	}
	loaded := jobConfigs{}
	for _, job := range jobs {
		job = withBodySizeLimit(*job) // The API shows the original.
		statics, staticLabels := hashStaticTargets(job)
		loaded[job.JobName] = jobConfig{ScrapeConfig: job, hash: agreedHash(job), statics: statics, staticLabels: staticLabels, loaded: true}
	}
	s.configMu.Lock()
	defer s.configMu.Unlock()
	defer s.agreement.Hold()()
	s.file, s.loaded = cfg, loaded
	s.jobsHash.Store(loaded.hash())
	loaded.register(s.agreement.Set, func(jobConfig) bool { return true })
	return s.activate(s.effectiveJobs())
}

// effectiveJobs returns the loaded jobs, except that a running job stays if it has the agreed settings
// and the loaded one would give them up. s.configMu must be held.
func (s *Scraper) effectiveJobs() jobConfigs {
	v, jobs, running := s.agreement.Binding(), maps.Clone(s.loaded), s.effective.Load()
	_, manyMachines := s.cluster.Roster.Machines()
	shared := s.cluster.Roster.SharedAddresses()
	for name, job := range *running {
		next, loaded := s.loaded[name]
		if v.Agreed[rollout.Jobs][name] == job.hash && dropsAgreed(v, job, next, manyMachines, shared) && !s.inventory.Load().onlyPinned[name] {
			job.kept, job.loaded = true, loaded
			jobs[name] = job
		}
	}
	return jobs
}

// dropsAgreed reports whether next changes or lacks the agreed settings or an agreed static target of
// job. Machine-local targets do not count, because they follow their own node.
func dropsAgreed(v *rollout.View, job, next jobConfig, manyMachines bool, shared []netip.Addr) bool {
	for id, hash := range job.statics {
		dropped := next.statics[id] != hash && v.Agreed[rollout.StaticTargets][id] == hash
		if dropped && !(manyMachines && job.isLocalStatic(id, shared)) {
			return true
		}
	}
	return next.hash != job.hash
}

// activate passes jobs to the pools, to discovery and to runAssignment. s.configMu must be
// held.
func (s *Scraper) activate(jobs jobConfigs) error {
	discoveryErr := s.startDiscovery(jobs)
	// Configure the pools first, because they must know a job before they receive its targets.
	s.poolsMu.Lock()
	err := s.ctx.Err() // Stopped pools must not be configured.
	if err == nil {
		err = s.pools.configure(jobs, s.file.GlobalConfig.ExternalLabels)
		s.schedule.update(nil)
	}
	before := s.effective.Swap(&jobs)
	s.poolsMu.Unlock()
	s.removed.update(*before, jobs)
	jobs.register(s.agreement.Keep, func(job jobConfig) bool { return job.kept })
	s.wakeUp()
	return errors.Join(err, discoveryErr)
}

// followAgreement replaces kept jobs with the loaded ones when the cluster has moved on, until s.ctx
// is done.
func (s *Scraper) followAgreement() {
	for {
		changed := s.agreement.Changed()
		if err := s.releaseKept(); err != nil && s.ctx.Err() == nil {
			s.applyFailures.Inc()
			s.logger.Error("Cannot apply the agreed scrape configuration; check the files that it refers to, and reload", "err", err)
		}
		s.wakeUp() // The withheld targets depend on the view too.
		select {
		case <-s.ctx.Done():
			return
		case <-changed:
		}
	}
}

func (s *Scraper) releaseKept() error {
	s.configMu.Lock()
	defer s.configMu.Unlock()
	jobs := s.effectiveJobs()
	if maps.EqualFunc(jobs, *s.effective.Load(), func(a, b jobConfig) bool { return a.ScrapeConfig == b.ScrapeConfig }) {
		return nil
	}
	s.logger.Info("Applying the reloaded scrape configuration, because the previous one is no longer the agreed one")
	return s.activate(jobs)
}

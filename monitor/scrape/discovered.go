// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape

import (
	"fmt"
	"iter"

	"github.com/dustin/go-humanize/english"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/scrape"

	"github.com/deucaliondb/deucalion/internal/redact"
)

// DiscoveredLabels yields the labels of each target of a job before relabeling, whichever node owns it.
func (s *Scraper) DiscoveredLabels(job string) iter.Seq[labels.Labels] {
	return func(yield func(labels.Labels) bool) {
		inv, b := s.inventory.Load(), labels.NewBuilder(labels.EmptyLabels())
		for t := range inv.relabeled[job].all {
			scrape.PopulateDiscoveredLabels(b, t.job, t.own, t.group)
			if !yield(b.Labels()) {
				return
			}
		}
		for id, t := range inv.targets {
			if id.job != job || !t.pinned { // A pinned target also has the label of its machine.
				continue
			}
			scrape.PopulateDiscoveredLabels(b, t.job, t.own, t.group)
			if !yield(b.Labels()) {
				return
			}
		}
	}
}

// DiscoveryErrors returns, by job, why this node lacks targets that no relabeling rule has dropped.
func (s *Scraper) DiscoveryErrors() map[string][]string {
	errs := map[string][]string{}
	for name, job := range *s.effective.Load() {
		failures := job.mechanisms.Failures()
		if len(failures) > 0 {
			errs[name] = failures
		}
	}
	for name, job := range s.inventory.Load().relabeled {
		if job.hasInvalid {
			errs[name] = append(errs[name], job.describeInvalid())
		}
	}
	return errs
}

// all yields every target of the job, including the dropped and invalid ones. job may be nil.
func (job *jobTargets) all(yield func(*target) bool) {
	if job == nil {
		return
	}
	for _, targets := range job.byGroup {
		for i := range targets {
			if !yield(&targets[i]) {
				return
			}
		}
	}
}

// describeInvalid counts the invalid targets of a job that has some, and describes the first.
func (job *jobTargets) describeInvalid() string {
	var first *target
	var count int
	for t := range job.all {
		if t.invalid == nil {
			continue
		}
		count++
		if first == nil {
			first = t
		}
	}
	discovered := labels.NewBuilder(labels.EmptyLabels())
	for name, value := range first.group.Merge(first.own) {
		discovered.Set(string(name), string(value))
	}
	return fmt.Sprintf("%s invalid and not scraped, such as %.1000s: %.500s",
		english.Plural(count, "target is", "targets are"), redact.Labels(discovered.Labels()), redact.Error(first.invalid))
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scraper

import (
	"context"
	"errors"
	"time"

	"github.com/deucaliondb/deucalion/internal/config/rollout"
	"github.com/deucaliondb/deucalion/internal/coordination/attribute"
	"github.com/deucaliondb/deucalion/internal/coordination/health"
)

// fullCluster is all that a Scraper uses of its cluster. island.ScraperView implements it. Cluster
// is released, so it cannot gain the further methods.
type fullCluster interface {
	Cluster
	announcer
	contactReporter
	exitReporter
	islandView
	readIndexer
	trustedClock
	attribute.FieldPublisher
	health.Registry
	rollout.Provider
}

// An embedder's Cluster may have any of these parts. cluster.Node and island.ScraperView document
// the methods.
type (
	announcer       interface{ AttributesChanged() }
	contactReporter interface{ LastLeaderContact() time.Time }
	exitReporter    interface{ Exited(id string) bool }
	islandView      interface {
		IslandRole() (isIsland, covered bool)
		SetLacksTargets(bool)
	}
	readIndexer interface {
		ReadIndex(context.Context) (uint64, error)
	}
	trustedClock interface {
		TrustedTime() (now time.Time, clockOff bool)
	}
)

// withDefaults returns c, with defaults for the parts of fullCluster that it lacks. maxContactWait
// is maxStall, or 0 if c cannot tell when it is in contact with a leader.
func withDefaults(c Cluster, maxStall time.Duration) (_ fullCluster, maxContactWait time.Duration) {
	if full, ok := c.(fullCluster); ok {
		return full, maxStall
	}
	if _, ok := c.(contactReporter); ok {
		maxContactWait = maxStall
	}
	d := defaults{rollout.NewRegistry("")}
	return struct {
		Cluster
		announcer
		contactReporter
		exitReporter
		islandView
		readIndexer
		trustedClock
		attribute.FieldPublisher
		health.Registry
		rollout.Provider
	}{
		c, partOr[announcer](c, d), partOr[contactReporter](c, d), partOr[exitReporter](c, d),
		partOr[islandView](c, d), partOr[readIndexer](c, d), partOr[trustedClock](c, d),
		partOr[attribute.FieldPublisher](c, d), partOr[health.Registry](c, d), partOr[rollout.Provider](c, d),
	}, maxContactWait
}

func partOr[Part any](c Cluster, fallback Part) Part {
	if part, ok := c.(Part); ok {
		return part
	}
	return fallback
}

// defaults describes a node that always has a leader and a correct clock, never has a rival, never
// becomes an island, and follows its own configuration.
type defaults struct{ agreement *rollout.Registry }

func (defaults) AttributesChanged()                         {}
func (defaults) LastLeaderContact() time.Time               { return time.Now() }
func (defaults) Exited(string) bool                         { return true }
func (defaults) IslandRole() (isIsland, covered bool)       { return false, false }
func (defaults) SetLacksTargets(bool)                       {}
func (defaults) ReadIndex(context.Context) (uint64, error)  { return 0, errors.ErrUnsupported }
func (defaults) TrustedTime() (time.Time, bool)             { return time.Now(), false }
func (defaults) AddStatusField(string, func() any)          {}
func (defaults) AddHealthCheck(health.Reason, health.Check) {}
func (d defaults) Agreement() *rollout.Registry             { return d.agreement }

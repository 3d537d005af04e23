// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package island

import (
	"context"
	"encoding/json"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/monitor/scraper"
)

// ScraperView is the scraper's view of the cluster. In island mode, this node appears to be the
// only member, and the scraper's attributes are hidden from other nodes.
type ScraperView struct {
	*cluster.Node
	island     *Island
	attributes map[string]func() any
}

// ScraperView returns the view for a scraper, which must be created before Start.
func (i *Island) ScraperView() *ScraperView {
	return &ScraperView{i.opts.Cluster, i, map[string]func() any{}}
}

// Ready returns nil if this node should scrape.
func (s *ScraperView) Ready() error {
	err := s.Node.Ready()
	if s.island.active.Load() != nil && !scraper.MustStopScraping(err) {
		return nil
	}
	return err
}

// IslandRole reports whether this node is an island and scrapes all targets, or leaves all of them to
// a peer that is one.
func (s *ScraperView) IslandRole() (isIsland, covered bool) {
	if s.island.active.Load() != nil {
		return true, false
	}
	stalled := s.island.progress.Load().ctx.Err() != nil
	return false, stalled && len(peersWhere(s.Node.Members(), nodeStatus.isIsland)) > 0
}

// SetLacksTargets records whether other nodes have discovered or reached targets that this node has
// not. Such an island covers for no other node again, because it cannot compare itself with islands.
func (s *ScraperView) SetLacksTargets(lacks bool) {
	if lacks || s.island.active.Load() == nil {
		s.island.lacksTargets.Store(lacks)
	}
}

// Unwrap returns the real cluster, whose nodes probe targets even for an island.
func (s *ScraperView) Unwrap() *cluster.Node { return s.Node }

// Leader returns the ID of the leader, which is this node in island mode.
func (s *ScraperView) Leader() (string, bool) {
	if s.island.active.Load() != nil {
		return s.ID(), true
	}
	return s.Node.Leader()
}

// Members returns the members of the cluster, or only this node in island mode.
func (s *ScraperView) Members() []cluster.Member {
	if s.island.active.Load() == nil {
		return s.Node.Members()
	}
	self := cluster.Member{ID: s.ID(), Told: map[string]json.RawMessage{}}
	for name, value := range s.attributes {
		if b, err := json.Marshal(value()); err == nil && string(b) != "null" {
			self.Told[name] = b
		}
	}
	return []cluster.Member{self}
}

// Tell implements scraper.Cluster by calling PublishAttribute.
func (s *ScraperView) Tell(name string, value func() any) { s.PublishAttribute(name, value) }

// PublishAttribute publishes a node attribute. In island mode, only this node sees it.
func (s *ScraperView) PublishAttribute(name string, value func() any) {
	s.attributes[name] = value
	s.Node.PublishAttribute(name, func() any {
		if s.island.active.Load() != nil {
			return nil
		}
		return value()
	})
}

// WhileLeading runs fn while this node is the leader or in island mode.
func (s *ScraperView) WhileLeading(fn func(context.Context)) {
	s.Node.WhileLeading(fn)
	s.island.tasks = append(s.island.tasks, fn)
}

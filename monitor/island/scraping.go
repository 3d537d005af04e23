// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package island

// ScraperView gives the scraper the node's role in island mode.
type ScraperView struct{ island *Island }

// ScraperView returns the view for a scraper.
func (i *Island) ScraperView() *ScraperView { return &ScraperView{i} }

// IslandRole reports whether this node is an island and scrapes all targets, or leaves all of them to
// a peer that is one.
func (s *ScraperView) IslandRole() (isIsland, covered bool) {
	episode := s.island.observeEpisode()
	if episode.Active() {
		return episode.ScrapesAlone(), false
	}
	return false, s.island.progress.Load().LeavesTargets(s.island.observeMembers())
}

// SetLacksTargets records whether other nodes have discovered or reached targets that this node has
// not. Such an island covers for no other node.
func (s *ScraperView) SetLacksTargets(lacks bool) { s.island.lacksTargets.Store(lacks) }

// PublishAttribute publishes a node attribute, except while this node scrapes all targets as an
// island, so that no peer counts on it for a share of them.
func (s *ScraperView) PublishAttribute(name string, value func() any) {
	s.island.opts.Cluster.Reporter.PublishAttribute(name, func() any {
		if s.island.scrapesAlone() {
			return nil
		}
		return value()
	})
}

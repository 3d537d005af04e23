// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rules

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/prometheus/rules"

	"github.com/deucaliondb/deucalion/fsm/entry"
)

// An island without recent samples waits for its first scrapes until term.notBefore, and each group
// then waits for its next slot. The scrapes usually take only a moment, so this file evaluates the
// groups once outside their slots, as soon as those scrapes are stored.

// evaluateAfterFirstScrapes evaluates the groups when Options.Scraper is done, unless that takes
// until t.notBefore. A group goes after those whose results it reads, because they are outdated too.
func (t *term) evaluateAfterFirstScrapes(ctx context.Context) {
	waiting, cancel := context.WithDeadline(ctx, t.notBefore)
	defer cancel()
	if t.ruler.opts.Scraper.AwaitIslandScrapes(waiting) != nil {
		return
	}
	remaining := map[*rules.Group]groupAccess{}
	for _, g := range t.rules.RuleGroups() {
		if g.QueryOffset() == 0 { // Otherwise its queries do not see those scrapes yet.
			var index groupState
			index.indexRules(g)
			remaining[g] = index.access
		}
	}
	for len(remaining) > 0 && ctx.Err() == nil {
		var evaluations sync.WaitGroup
		for _, g := range independentGroups(remaining) {
			delete(remaining, g)
			evaluations.Go(func() { t.evaluateNow(g) })
		}
		evaluations.Wait()
	}
}

// independentGroups returns the groups that depend on no other one, or all if there is none.
func independentGroups(groups map[*rules.Group]groupAccess) []*rules.Group {
	var all []*rules.Group
	for g := range groups {
		all = append(all, g)
	}
	independent := slices.DeleteFunc(slices.Clone(all), func(g *rules.Group) bool {
		access := groups[g]
		return slices.ContainsFunc(all, func(other *rules.Group) bool { return other != g && access.dependsOn(groups[other]) })
	})
	if len(independent) == 0 {
		return all
	}
	return independent
}

// evaluateNow ends the wait of g, and evaluates it if it has missed a slot. That evaluation replaces
// the next slot if the slot is less than half an interval away, because close samples distort irate.
func (t *term) evaluateNow(g *rules.Group) {
	s := t.stateOf(g)
	s.evaluating.Lock()
	now := time.Now().Round(0)
	missed := s.last.Before(g.EvalTimestamp(now.UnixNano())) && s.last.Before(t.began)
	s.notBefore = now
	s.evaluating.Unlock()
	if !missed {
		return
	}
	t.evaluate(t.originContext(g), g, now, entry.Schedule{})
	s.evaluating.Lock()
	defer s.evaluating.Unlock()
	s.notBefore = now.Add(g.Interval() / 2)
}

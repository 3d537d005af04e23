// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package island

import (
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/monitor/appender"
)

// While only their disks are low, the nodes still commit who scrapes. So the islands keep sharing the
// targets, and copy each other's scrapes. A target then gets one request per interval, and every
// island sees the localhost targets of all machines.

func (i *Island) newFetcher() *CopyFetcher {
	return &CopyFetcher{
		Peers: i.sharingPeers, Ask: i.askPeer, Store: i.storeCopy, Patience: 2 * i.opts.Cluster.ElectionTimeout(),
		Failed: func(err error) {
			i.reportFailure(i.ctx, "Cannot copy the scrapes of another node while the disks are low; this node scrapes all targets if that persists", err)
		},
	}
}

func (i *Island) hasLowDisks() bool {
	e := i.active.Load()
	return e != nil && e.lowDisks.Load()
}

// scrapesAlone reports whether this node is an island that must scrape all targets itself.
func (i *Island) scrapesAlone() bool { return i.observeEpisode().ScrapesAlone() }

func (i *Island) sharingPeers() (ids []string) {
	for _, m := range i.opts.Cluster.Roster.Members() {
		if i.hasLowDisks() && m.ID != i.opts.Cluster.ID() {
			ids = append(ids, m.ID)
		}
	}
	return ids
}

func (i *Island) storeCopy(s *CopiedScrape) {
	if app := i.localScrape(appender.WithParams(i.ctx, appender.Params{Claim: entry.WriteOptions{Slot: s.Slot()}})); app != nil {
		up, x := s.Up()
		app.copy, app.received = nil, s.Encoded()
		app.storeAll(report{up, x.T, x.V, s.IsPartial()}, s.Samples)
	}
}

// publish offers a scrape that has been committed to the other islands. They do not get the failures
// of a node that scrapes all targets, because the owner of the target may succeed.
func (a *localAppender) publish() {
	if a.copy != nil && (a.report.v == 1 || !a.island.scrapesAlone()) {
		if a.report.isPartial {
			a.copy.MarkPartial()
		}
		a.island.outbox.Publish(a.claim.Slot, a.copy)
	}
}

// isDuplicate reports whether the store has a successful scrape of this interval, or of a later one.
func (a *localAppender) isDuplicate() bool {
	if !a.report.isScrape() {
		return false
	}
	a.store.mu.Lock()
	defer a.store.mu.Unlock()
	last, found := a.store.lastScrapes[targetOf(a.claim.Slot)]
	distance := (a.report.at - a.claim.Slot.Late) - (last.slot.At - last.slot.Late)
	return found && last.slot.By != a.claim.Slot.By && -a.claim.Slot.Every*2 < distance && distance < a.claim.Slot.Every/2
}

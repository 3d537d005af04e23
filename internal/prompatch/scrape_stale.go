// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package prompatch

import (
	"reflect"

	"github.com/prometheus/prometheus/scrape"
)

// SkipStaleMarkers is like m.DisableEndOfRunStalenessMarkers for the targets that match, but it
// does not wait for scrapes in flight. match must not call m.
//
// Why: the exported method needs a lock that a scrape pool holds until the scrapes of its removed
// targets have finished. A node that sheds targets because they time out could therefore not change
// its assignment again for a whole scrape timeout.
//
// Relies on: the fields that ScrapeLoops uses, and the atomic field named below.
//
// If that changes: SkipStaleMarkers returns an error, and moved targets get stale markers.
//
// Tests: TestTargetsLeaveFaultyNodes and TestLostDiscovery in monitor/scraper.
//
// Upstream fix: DisableEndOfRunStalenessMarkers should take the pool's targetMtx instead.
func SkipStaleMarkers(m *scrape.Manager, match func(job string, t *scrape.Target) bool) (err error) {
	defer recoverMismatch(&err)
	manager := reflect.ValueOf(m).Elem()
	defer lockField(manager, "mtxScrape")()
	for job, pool := range exposeField(manager, "scrapePools").Seq2() {
		for _, l := range appendLoops(nil, pool.Elem()) {
			if match(job.String(), l.Target) {
				exposeField(l.loop, "disabledEndOfRunStalenessMarkers").Addr().Interface().(interface{ Store(bool) }).Store(true)
			}
		}
	}
	return nil
}

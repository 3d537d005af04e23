// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package prompatch

import (
	"github.com/prometheus/prometheus/scrape"
)

// SetScrapeHostname makes a scrape manager that is created with o use hostname, instead of the
// machine's own name, to compute the offset of each target within its scrape interval.
//
// Why: Prometheus derives the offset from the target, the external labels and the hostname. All
// nodes must compute the same offset, so that a target that moves to another node keeps its
// schedule. No public option replaces the hostname.
//
// Relies on: the field scrape.Options.fqdn, which Prometheus has for its own tests.
//
// If that changes: SetScrapeHostname returns an error if the field is gone, and the server fails to
// start. If the field were ignored, a target's scrape times would shift whenever it moves.
//
// Tests: TestSetScrapeHostname, and TestNodesShareSlots in monitor/scrape.
//
// Upstream fix: a field of scrape.Options that sets the offset seed.
func SetScrapeHostname(o *scrape.Options, hostname string) error {
	fqdn, err := privateField[string](o, "fqdn")
	if err != nil {
		return err
	}
	*fqdn = hostname
	return nil
}

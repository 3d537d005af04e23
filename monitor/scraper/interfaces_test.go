// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scraper_test

import (
	"github.com/deucaliondb/deucalion/monitor/island"
	"github.com/deucaliondb/deucalion/monitor/scraper"
)

// A server passes this wrapper as the Cluster. The check is here because island imports scraper.
var _ scraper.FullCluster = (*island.ScraperView)(nil)

// The fakes need no defaults either, so the tests take the branches that a server takes.
var (
	_ scraper.FullCluster = (*scrapeNode)(nil)
	_ scraper.FullCluster = (*singleNode)(nil)
	_ scraper.FullCluster = (*failoverNode)(nil)
)

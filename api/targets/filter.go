// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package targets

import (
	"cmp"
	"fmt"
	"net/url"
	"strconv"
	"strings"

	"github.com/prometheus/prometheus/scrape"
)

// targetFilter holds the parameters of /api/v1/targets.
type targetFilter struct {
	// CountsOnly asks for the number of targets instead of the targets.
	CountsOnly bool

	active, dropped bool
	pool            string              // Empty for all pools.
	health          scrape.TargetHealth // Empty for any health.
}

// parseFilter parses the parameters of /api/v1/targets.
func parseFilter(params url.Values) (targetFilter, error) {
	state := cmp.Or(strings.ToLower(params.Get("state")), "any")
	countsOnly, err := strconv.ParseBool(cmp.Or(params.Get("countsOnly"), "false"))
	if err != nil {
		return targetFilter{}, fmt.Errorf(`invalid parameter "countsOnly": %q is not true or false`, params.Get("countsOnly"))
	}
	f := targetFilter{
		CountsOnly: countsOnly,
		active:     state == "any" || state == "active",
		dropped:    state == "any" || state == "dropped",
		pool:       params.Get("scrapePool"),
		health:     scrape.TargetHealth(params.Get("health")),
	}
	switch f.health {
	case "", scrape.HealthGood, scrape.HealthBad, scrape.HealthUnknown:
		return f, nil
	}
	return targetFilter{}, fmt.Errorf(`invalid parameter "health": %q is not up, down or unknown`, f.health)
}

func (f targetFilter) hasPool(pool string) bool { return f.pool == "" || f.pool == pool }

func (f targetFilter) hasHealth(health scrape.TargetHealth) bool {
	return f.health == "" || f.health == health
}

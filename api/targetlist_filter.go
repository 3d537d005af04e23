// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api

import (
	"cmp"
	"fmt"
	"net/url"
	"strconv"
	"strings"

	"github.com/prometheus/prometheus/scrape"
)

// TargetFilter holds the parameters of /api/v1/targets.
type TargetFilter struct {
	// CountsOnly asks for the number of targets instead of the targets.
	CountsOnly bool

	active, dropped bool
	pool            string              // Empty for all pools.
	health          scrape.TargetHealth // Empty for any health.
}

// ParseTargetFilter parses the parameters of /api/v1/targets.
func ParseTargetFilter(params url.Values) (TargetFilter, error) {
	state := cmp.Or(strings.ToLower(params.Get("state")), "any")
	countsOnly, err := strconv.ParseBool(cmp.Or(params.Get("countsOnly"), "false"))
	if err != nil {
		return TargetFilter{}, fmt.Errorf(`invalid parameter "countsOnly": %q is not true or false`, params.Get("countsOnly"))
	}
	f := TargetFilter{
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
	return TargetFilter{}, fmt.Errorf(`invalid parameter "health": %q is not up, down or unknown`, f.health)
}

func (f TargetFilter) hasPool(pool string) bool { return f.pool == "" || f.pool == pool }

func (f TargetFilter) hasHealth(health scrape.TargetHealth) bool {
	return f.health == "" || f.health == health
}

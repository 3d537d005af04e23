// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"

	"github.com/prometheus/prometheus/config"
	v1 "github.com/prometheus/prometheus/web/api/v1"

	"github.com/deucaliondb/deucalion/internal/util/redact"
)

// target extends Prometheus's target with the node that scrapes it.
type target struct {
	*v1.Target
	Node string `json:"node"`
}

type targetDiscovery struct {
	ActiveTargets       []target            `json:"activeTargets"`
	DroppedTargets      []*v1.DroppedTarget `json:"droppedTargets"`
	DroppedTargetCounts map[string]int      `json:"droppedTargetCounts"`
}

// targetRoutes are the routes for which each node knows only the targets that it scrapes. Each
// route maps to the function that merges the responses of the nodes.
var targetRoutes = map[string]func(*http.Request, []nodeResponse) (any, error){
	"/targets":               mergeTargets,
	"/targets/metadata":      mergeTargetMetadata,
	"/scrape_pools":          mergeScrapePools,
	"/scrape_pools/config":   scrapePoolConfig,
	"/targets/relabel_steps": firstResponse,
}

// targets returns the handler for one of targetRoutes.
func (a *API) targets(path string) http.HandlerFunc {
	return a.whenReady(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set(headerNode, a.id)
		responses, warnings, err := fanout{a}.gather(r, path)
		if err != nil {
			respondError(w, err)
			return
		}
		data, err := targetRoutes[path](r, responses)
		if err != nil {
			respondError(w, apiError{error: err, code: http.StatusInternalServerError})
			return
		}
		if targets, ok := data.(*targetDiscovery); ok {
			targets.limitDropped(a.cfg.Scraping.ScrapePoolConfig)
		}
		respond(w, data, warnings...)
	})
}

// decode unmarshals the response data.
func (resp nodeResponse) decode(into any) error {
	if err := json.Unmarshal(resp.data, into); err != nil {
		return fmt.Errorf("decode response of node %s: %w", resp.node, err)
	}
	return nil
}

// mergeTargets merges the targets, sorted by scrape pool and URL. A target that is moving between
// nodes may appear twice or not at all.
func mergeTargets(_ *http.Request, responses []nodeResponse) (any, error) {
	out := &targetDiscovery{ActiveTargets: []target{}, DroppedTargets: []*v1.DroppedTarget{}}
	for _, resp := range responses {
		var found v1.TargetDiscovery
		if err := resp.decode(&found); err != nil {
			return nil, err
		}
		for _, t := range found.ActiveTargets {
			out.ActiveTargets = append(out.ActiveTargets, target{t, resp.node})
		}
		out.DroppedTargets = append(out.DroppedTargets, found.DroppedTargets...)
		if found.DroppedTargetCounts != nil && out.DroppedTargetCounts == nil {
			out.DroppedTargetCounts = map[string]int{}
		}
		for pool, n := range found.DroppedTargetCounts {
			out.DroppedTargetCounts[pool] += n
		}
	}
	slices.SortStableFunc(out.ActiveTargets, func(a, b target) int {
		return cmp.Or(cmp.Compare(a.ScrapePool, b.ScrapePool), cmp.Compare(a.ScrapeURL, b.ScrapeURL))
	})
	slices.SortStableFunc(out.DroppedTargets, func(a, b *v1.DroppedTarget) int { return cmp.Compare(a.ScrapePool, b.ScrapePool) })
	return out, nil
}

// limitDropped reapplies keep_dropped_targets, which each node has applied to its own share of a
// scrape pool. As in Prometheus, the counts still include all dropped targets.
func (d *targetDiscovery) limitDropped(poolConfig func(pool string) (*config.ScrapeConfig, error)) {
	limits, seen := map[string]uint{}, map[string]uint{}
	d.DroppedTargets = slices.DeleteFunc(d.DroppedTargets, func(t *v1.DroppedTarget) bool {
		pool := t.ScrapePool
		if seen[pool]++; seen[pool] == 1 {
			if cfg, err := poolConfig(pool); err == nil { // Fails if only other nodes have the pool.
				limits[pool] = cfg.KeepDroppedTargets
			}
		}
		return limits[pool] > 0 && seen[pool] > limits[pool]
	})
}

// mergeTargetMetadata concatenates the metadata and reapplies the limit that each node has applied
// to its own response.
func mergeTargetMetadata(r *http.Request, responses []nodeResponse) (any, error) {
	limit, err := optionalInt(r, "limit")
	if err != nil {
		return nil, err
	}
	out := []json.RawMessage{}
	for _, resp := range responses {
		var found []json.RawMessage
		if err := resp.decode(&found); err != nil {
			return nil, err
		}
		out = append(out, found...)
	}
	if limit >= 0 && len(out) > limit {
		out = out[:limit]
	}
	return out, nil
}

func mergeScrapePools(_ *http.Request, responses []nodeResponse) (any, error) {
	out := v1.ScrapePoolsDiscovery{ScrapePools: []string{}}
	for _, resp := range responses {
		var found v1.ScrapePoolsDiscovery
		if err := resp.decode(&found); err != nil {
			return nil, err
		}
		out.ScrapePools = append(out.ScrapePools, found.ScrapePools...)
	}
	slices.Sort(out.ScrapePools)
	out.ScrapePools = slices.Compact(out.ScrapePools)
	return out, nil
}

// firstResponse returns the first response. It is for data that is the same on all nodes, provided
// that their configuration files match.
func firstResponse(_ *http.Request, responses []nodeResponse) (any, error) {
	return responses[0].data, nil
}

// scrapePoolConfig returns the first node's configuration of a scrape pool, without secrets.
func scrapePoolConfig(_ *http.Request, responses []nodeResponse) (any, error) {
	var config struct {
		YAML string `json:"yaml"`
	}
	err := json.Unmarshal(responses[0].data, &config)
	config.YAML = redact.YAML(config.YAML)
	return config, err
}

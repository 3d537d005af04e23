// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api

import (
	"bufio"
	"context"
	"encoding/json"
	"iter"
	"net/http"
	"slices"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/scrape"
	v1 "github.com/prometheus/prometheus/web/api/v1"

	"github.com/deucaliondb/deucalion/api/httpapi"
	"github.com/deucaliondb/deucalion/internal/redact"
)

// Scraper knows what the scrape manager does not know of the targets. See scrape.Scraper.
type Scraper interface {
	RecentTargets() map[string][]*scrape.Target
	DiscoveredLabels(pool string) iter.Seq[labels.Labels]
	DiscoveryErrors() map[string][]string
	Share(start time.Time, pool string) []byte
	ListWarnings(ctx context.Context, nodes []string, shares map[string][]byte, start time.Time, pool string, metadata bool) []string
}

// maxConcurrentCollections limits how many requests of one queue are collected at once.
const maxConcurrentCollections = 3

// narrowingParams are the parameters with which one of targetRoutes usually has a small response.
var narrowingParams = []string{"scrapePool", "health", "countsOnly", "match_target", "limit"}

// targetRoutes are the routes for which each node knows only the targets that it scrapes. Each
// route maps to the function that collects and merges the responses of the nodes.
var targetRoutes = map[string]func(*API, *http.Request) (data any, warnings []string, err error){
	"/targets":               (*API).listTargets,
	"/targets/metadata":      (*API).listTargetMetadata,
	"/scrape_pools":          (*API).listScrapePools,
	"/scrape_pools/config":   (*API).scrapePoolConfig,
	"/targets/relabel_steps": (*API).relabelSteps,
}

// targets returns the handler for one of targetRoutes.
func (a *API) targets(path string) http.HandlerFunc {
	serve := a.withCORSAndCompression(a.gate.WhenReady(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set(httpapi.HeaderNode, a.id)
		data, warnings, err := targetRoutes[path](a, r)
		list, isList := data.(streamedList)
		switch {
		case err != nil:
			httpapi.RespondError(w, err)
		case isList:
			respondWithList(w, list, warnings)
		default:
			httpapi.Respond(w, data, warnings...)
		}
	}))
	// There are two queues, so that the web UI does not wait for clients that list all targets.
	complete := a.scheduler.InTurns(maxConcurrentCollections, serve)
	narrowed := a.scheduler.InTurns(maxConcurrentCollections, serve)
	return a.withAdmission("/api/v1"+path, httpapi.QueryText, func(w http.ResponseWriter, r *http.Request) {
		if slices.ContainsFunc(narrowingParams, httpapi.Form(r).Has) {
			narrowed(w, r)
			return
		}
		complete(w, r)
	})
}

// streamedList is response data that is too large to be copied into one buffer.
type streamedList interface{ WriteJSON(*bufio.Writer) }

var (
	_ streamedList = (*Targets)(nil)
	_ streamedList = (*TargetMetadata)(nil)
)

func respondWithList(w http.ResponseWriter, list streamedList, warnings []string) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(http.StatusOK)
	out := bufio.NewWriter(w) // Long lists arrive in larger parts, which it passes through.
	_, _ = out.WriteString(`{"status":"success","data":`)
	list.WriteJSON(out)
	if len(warnings) > 0 {
		text, _ := json.Marshal(warnings) // Encoding strings never fails.
		_, _ = out.WriteString(`,"warnings":` + string(text))
	}
	_ = out.WriteByte('}')
	_ = out.Flush() // This fails only if the client has disconnected.
}

func (a *API) listTargets(r *http.Request) (data any, warnings []string, err error) {
	filter, err := ParseTargetFilter(r.URL.Query())
	if err != nil {
		return nil, nil, httpapi.BadData(err)
	}
	nodes, warnings, err := collect(a, r, func(id string) *Targets { return NewTargets(id, filter) })
	if err != nil {
		return nil, nil, err
	}
	return MergeTargets(nodes, a.keepDroppedTargets), warnings, nil
}

func (a *API) keepDroppedTargets(pool string) uint {
	cfg, err := a.cfg.Scraping.ScrapePoolConfig(pool)
	if err != nil { // Only other nodes have the pool.
		return 0
	}
	return cfg.KeepDroppedTargets
}

func (a *API) listTargetMetadata(r *http.Request) (data any, warnings []string, err error) {
	limit, err := httpapi.OptionalInt(r, "limit")
	if err != nil {
		return nil, nil, httpapi.BadData(err)
	}
	nodes, warnings, err := collect(a, r, func(string) *TargetMetadata { return &TargetMetadata{Limit: limit} })
	if err != nil {
		return nil, nil, err
	}
	return MergeTargetMetadata(nodes), warnings, nil
}

// decoded is a collector for a single small response.
type decoded[T any] struct {
	Data T `json:"data"`
}

func newDecoded[T any](string) *decoded[T] { return &decoded[T]{} }

func (d *decoded[T]) Add(response []byte) (more bool, err error) {
	return true, json.Unmarshal(response, d)
}

func (a *API) listScrapePools(r *http.Request) (data any, warnings []string, err error) {
	nodes, warnings, err := collect(a, r, newDecoded[v1.ScrapePoolsDiscovery])
	pools := []string{}
	for _, node := range nodes {
		for _, pool := range node.Data.ScrapePools {
			pools = append(pools, redact.URLs(pool))
		}
	}
	slices.Sort(pools)
	return v1.ScrapePoolsDiscovery{ScrapePools: slices.Compact(pools)}, warnings, err
}

// scrapePoolConfig returns the first node's configuration of a scrape pool, without secrets. That
// is the whole answer, so the failure of another node deserves no warning.
func (a *API) scrapePoolConfig(r *http.Request) (data any, warnings []string, err error) {
	type poolConfig struct {
		YAML string `json:"yaml"`
	}
	nodes, _, err := collect(a, r, newDecoded[poolConfig])
	if err != nil {
		return nil, nil, err
	}
	return poolConfig{redact.YAML(nodes[0].Data.YAML)}, nil, nil
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package targets

import (
	"bufio"
	"context"
	"encoding/json"
	"iter"
	"maps"
	"net/http"
	"slices"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/scrape"
	v1 "github.com/prometheus/prometheus/web/api/v1"

	"github.com/deucaliondb/deucalion/api/fanout"
	"github.com/deucaliondb/deucalion/api/httpapi"
	"github.com/deucaliondb/deucalion/cluster/transport"
	"github.com/deucaliondb/deucalion/internal/redact"
)

// Pools holds the targets that this node scrapes. See scrape.Pools.
type Pools interface {
	v1.TargetRetriever
	v1.ScrapePoolsRetriever
}

// Scraper knows what Pools does not know of the targets. See scrape.Scraper.
type Scraper interface {
	RecentTargets() map[string][]*scrape.Target
	DiscoveredLabels(pool string) iter.Seq[labels.Labels]
	DiscoveryErrors() map[string][]string
	Share(start time.Time, pool string) []byte
	ListWarnings(ctx context.Context, nodes []string, shares map[string][]byte, start time.Time, pool string, metadata bool) []string
}

// Config holds the dependencies of a Handler.
type Config struct {
	NodeID   string
	Scraping Pools
	Scraper  Scraper
	// Stock serves Prometheus's handlers below /api/v1. They must list the targets that FromContext
	// returns.
	Stock     http.Handler
	Parser    parser.Parser
	Nodes     *fanout.Nodes
	RPC       transport.PeerHTTP
	Scheduler httpapi.Scheduler
}

// Handler serves the Paths to clients and to other nodes. Safe for concurrent use.
type Handler struct{ cfg Config }

// New returns a Handler.
func New(cfg Config) *Handler { return &Handler{cfg} }

// maxConcurrentCollections limits how many requests of one queue are collected at once.
const maxConcurrentCollections = 3

// narrowingParams are the parameters with which one of targetRoutes usually has a small response.
var narrowingParams = []string{"scrapePool", "health", "countsOnly", "match_target", "limit"}

// targetRoutes are the routes for which each node knows only the targets that it scrapes. Each
// route maps to the function that collects and merges the responses of the nodes.
var targetRoutes = map[string]func(*Handler, *http.Request) (data any, warnings []string, err error){
	"/targets":               (*Handler).listTargets,
	"/targets/metadata":      (*Handler).listTargetMetadata,
	"/scrape_pools":          (*Handler).listScrapePools,
	"/scrape_pools/config":   (*Handler).scrapePoolConfig,
	"/targets/relabel_steps": (*Handler).relabelSteps,
}

// Paths returns the paths below /api/v1 that a Handler serves.
func Paths() iter.Seq[string] { return maps.Keys(targetRoutes) }

// HasPath reports whether path is one of the Paths.
func HasPath(path string) bool { return targetRoutes[path] != nil }

// Merged returns the handler for one of the Paths, which merges the responses of all nodes.
func (h *Handler) Merged(path string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set(httpapi.HeaderNode, h.cfg.NodeID)
		data, warnings, err := targetRoutes[path](h, r)
		list, isList := data.(streamedList)
		switch {
		case err != nil:
			httpapi.RespondError(w, err)
		case isList:
			respondWithList(w, list, warnings)
		default:
			httpapi.Respond(w, data, warnings...)
		}
	}
}

// InQueues limits the concurrent requests to serve, the handler for one of the Paths. There are two
// queues, so that the web UI does not wait for clients that list all targets.
func (h *Handler) InQueues(serve http.HandlerFunc) http.HandlerFunc {
	complete := h.cfg.Scheduler.InTurns(maxConcurrentCollections, serve)
	narrowed := h.cfg.Scheduler.InTurns(maxConcurrentCollections, serve)
	return func(w http.ResponseWriter, r *http.Request) {
		if slices.ContainsFunc(narrowingParams, httpapi.Form(r).Has) {
			narrowed(w, r)
			return
		}
		complete(w, r)
	}
}

// streamedList is response data that is too large to be copied into one buffer.
type streamedList interface{ WriteJSON(*bufio.Writer) }

var (
	_ streamedList = (*targetList)(nil)
	_ streamedList = (*metadataList)(nil)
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

func (h *Handler) listTargets(r *http.Request) (data any, warnings []string, err error) {
	filter, err := parseFilter(r.URL.Query())
	if err != nil {
		return nil, nil, httpapi.BadData(err)
	}
	nodes, warnings, err := collect(h, r, func(id string) *targetList { return newTargetList(id, filter) })
	if err != nil {
		return nil, nil, err
	}
	return mergeTargets(nodes, h.keepDroppedTargets), warnings, nil
}

func (h *Handler) keepDroppedTargets(pool string) uint {
	cfg, err := h.cfg.Scraping.ScrapePoolConfig(pool)
	if err != nil { // Only other nodes have the pool.
		return 0
	}
	return cfg.KeepDroppedTargets
}

func (h *Handler) listTargetMetadata(r *http.Request) (data any, warnings []string, err error) {
	limit, err := httpapi.OptionalInt(r, "limit")
	if err != nil {
		return nil, nil, httpapi.BadData(err)
	}
	nodes, warnings, err := collect(h, r, func(string) *metadataList { return &metadataList{Limit: limit} })
	if err != nil {
		return nil, nil, err
	}
	return mergeMetadata(nodes), warnings, nil
}

// decoded is a collector for a single small response.
type decoded[T any] struct {
	Data T `json:"data"`
}

func newDecoded[T any](string) *decoded[T] { return &decoded[T]{} }

func (d *decoded[T]) Add(response []byte) (more bool, err error) {
	return true, json.Unmarshal(response, d)
}

func (h *Handler) listScrapePools(r *http.Request) (data any, warnings []string, err error) {
	nodes, warnings, err := collect(h, r, newDecoded[v1.ScrapePoolsDiscovery])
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
func (h *Handler) scrapePoolConfig(r *http.Request) (data any, warnings []string, err error) {
	type poolConfig struct {
		YAML string `json:"yaml"`
	}
	nodes, _, err := collect(h, r, newDecoded[poolConfig])
	if err != nil {
		return nil, nil, err
	}
	return poolConfig{redact.YAML(nodes[0].Data.YAML)}, nil, nil
}

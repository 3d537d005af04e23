// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package layout_test

import (
	"path"
	"path/filepath"
	"regexp"
	"testing"
)

var (
	withValue       = regexp.MustCompile(`^context\.WithValue$`)
	mayUseWithValue = regexp.MustCompile(`^test/|_test\.go$`)
)

// contextValues lists the functions that call context.WithValue, each with the interface of a library
// that lies between it and a reader of the value, and that has no parameter for it.
var contextValues = map[string]string{
	"api.ruleLists.serveOwnRules":        "Prometheus's v1.API",
	"api.markSearch":                     "Prometheus's v1.API",
	"api/targets.targetStream.sendStock": "Prometheus's v1.API",
	"api/readgate.WithFallback":          "Prometheus's v1.API and storage.Querier",
	"api/thanos.WithCall":                "grpc.Server",
	"api/web.WithCaller":                 "http.Handler",
	"api/web.connLimiter.connContext":    "http.Server",

	"cluster/raftnode.FailFast":                     "http.Handler, then storage.Querier",
	"cluster/transport.trackingTransport.RoundTrip": "http.Transport, to its dialer",

	"history/bucket/provider.CollectSizes": "objstore.Bucket",
	"history/bucket/provider.NewGCS":       "oauth2, which reads the value itself",

	"internal/cpu.Scheduler.Begin":      "promql.Engine and storage.Querier",
	"internal/progress.DoRequest":       "http.RoundTripper",
	"internal/progress.With":            "http.Handler, storage.Querier and objstore.Bucket",
	"internal/prompatch.WithCheckpoint": "promql.Engine",

	"monitor/appender.WithParams":           "storage.AppendableV2",
	"monitor/appender/writers.WithLateSlot": "promql.Engine and storage.Querier",
	"monitor/remote.feed.sendMetadata":      "remote.QueueManager",
	"monitor/remote.queueClient.Store":      "remote.WriteClient",
	"monitor/rules.term.evaluateSlot":       "rules.Group",

	"query.WithCacheable":   "Prometheus's v1.API and promql.Query",
	"query.query.run":       "promql.Engine, to its QueryTracker",
	"query/usage.WithSaved": "Prometheus's v1.API and promql.QueryEngine",

	"storage/readbudget.Budget.Begin":   "promql.Engine and storage.Querier",
	"storage/readbudget.Unmetered":      "storage.Querier",
	"storage/readbudget.WithFootprint":  "storage.Querier",
	"storage/querystats.Recorder.Begin": "http.Handler and promql.Query",
	"storage/seriesutil.WithArena":      "storage.Querier",
	"storage/seriesutil.replaceFlags":   "storage.Querier",
}

func TestContextValuesOnlyCrossLibraries(t *testing.T) {
	found := map[string]bool{}
	for _, p := range packages(t) {
		for _, name := range p.files() {
			if mayUseWithValue.MatchString(path.Join(p.path(), filepath.Base(name))) {
				continue
			}
			for _, u := range uses(t, name, withValue) {
				function := p.path() + "." + u.qualified()
				found[function] = true
				if contextValues[function] == "" {
					t.Errorf("%s uses context.WithValue: pass a parameter, or name the library's interface in contextValues", function)
				}
			}
		}
	}
	for function := range contextValues {
		if !found[function] {
			t.Errorf("%s no longer uses context.WithValue: remove it from contextValues", function)
		}
	}
}

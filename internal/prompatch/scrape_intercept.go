// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package prompatch

import (
	"net/http"
	"reflect"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/util/pool"
)

// ScrapeInterceptor takes part in the scrapes of one loop, on the scrape's goroutine.
type ScrapeInterceptor interface {
	// RoundTrip sends a request of the loop through next.
	RoundTrip(next http.RoundTripper, req *http.Request) (*http.Response, error)
	// Buffer returns the empty buffer into which the loop copies the response body. The loop grows
	// it unless bytes.MinRead bytes remain free, and does not use it after the scrape.
	Buffer() []byte
	// Relabeled is called for each series that is not in the scrape cache, before the loop adds it.
	// result is empty if metric relabeling has dropped the series.
	Relabeled(exposed, result labels.Labels)
}

// Intercept installs i in the loop, and returns its body_size_limit. Call it once, between scrapes.
//
// Why: the loop decompresses a response into a buffer that it doubles as needed and then keeps in a
// pool, and it caches every series that relabeling drops. No option observes or bounds either, so a
// few targets could run every node out of memory.
//
// Relies on: the fields that are named in this file, and the layout of the scrape cache, which
// Control checks.
//
// If that changes: Intercept returns an error and changes nothing. Only body_size_limit then bounds
// the memory of a scrape.
//
// Tests: TestScrapeCacheSize, and TestLargeResponses in monitor/scrape.
//
// Upstream fix: fields of scrape.Options for a round tripper and a buffer pool, and a size limit
// for the scrape cache.
//
// In Prometheus 3.17.0-rc.0, a loop with Options.EnableMetadataRelabeling calls the new field
// sampleMutatorWithMetadata instead of sampleMutator. Intercept must then wrap that field too, or
// the new series of such a loop do not count against the memory limit.
func (l *ScrapeLoop) Intercept(i ScrapeInterceptor) (bodySizeLimit int64, err error) {
	defer recoverMismatch(&err)
	scraper := exposeField(l.fields, "scraper").Elem().Elem()
	bodySizeLimit = exposeField(scraper, "bodySizeLimit").Int()
	buffers := exposeField(l.fields, "buffers").Addr().Interface().(**pool.Pool)
	mutator := exposeField(l.fields, "sampleMutator")
	relabel := mutator.Convert(reflect.TypeFor[func(labels.Labels) labels.Labels]()).Interface().(func(labels.Labels) labels.Labels)

	l.WrapTransport(func(next http.RoundTripper) http.RoundTripper { return interceptedTransport{i, next} })
	// A pool whose smallest size exceeds its largest has no buckets, so it never keeps a buffer.
	*buffers = pool.New(2, 1, 2, func(int) any { return i.Buffer() })
	mutator.Set(reflect.ValueOf(func(exposed labels.Labels) labels.Labels {
		result := relabel(exposed)
		i.Relabeled(exposed, result)
		return result
	}))
	return bodySizeLimit, nil
}

type interceptedTransport struct {
	interceptor ScrapeInterceptor
	next        http.RoundTripper
}

func (t interceptedTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	return t.interceptor.RoundTrip(t.next, req)
}

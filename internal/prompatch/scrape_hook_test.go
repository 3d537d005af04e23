// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package prompatch

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/discovery/targetgroup"
	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/scrape"
	"github.com/prometheus/prometheus/storage"
	"github.com/stretchr/testify/require"
	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/trace"
	"go.opentelemetry.io/otel/trace/noop"
)

// Three scrape managers share the hook, and each observes the steps of its own scrapes only.
func TestScrapeHook(t *testing.T) {
	InstallScrapeHook()
	InstallScrapeHook()
	tests := []struct {
		body   string
		cancel bool
		want   string
	}{
		{body: "good 1\n", want: "request, parsed, commit"},
		{body: "panics 1\n", want: "request, parsed, commit, panic: injected"},
		{body: "canceled 1\n", cancel: true, want: "request, parsed, commit"},
	}
	var appendables []*observingAppendable
	for _, test := range tests {
		a := &observingAppendable{cancel: test.cancel, scrapes: make(chan string, 2)}
		startScraping(t, test.body, a)
		appendables = append(appendables, a)
	}
	for i, test := range tests {
		for range 2 { // The second scrape shows that the loop survives a panic.
			select {
			case got := <-appendables[i].scrapes:
				require.Equal(t, test.want, got)
			case <-time.After(time.Minute):
				t.Fatalf("no scrape of %q was observed", test.body)
			}
		}
	}
}

// A provider that is set later still receives each span once after the hook is installed again.
func TestScrapeHookForwardsSpans(t *testing.T) {
	InstallScrapeHook()
	provider := &countingProvider{}
	otel.SetTracerProvider(provider)
	InstallScrapeHook()
	InstallScrapeHook()
	require.Same(t, &scrapeHook, otel.GetTracerProvider())
	_, span := otel.Tracer("test").Start(t.Context(), "query")
	span.End()
	require.EqualValues(t, 1, provider.calls.Load())
}

type countingProvider struct {
	noop.TracerProvider
	calls atomic.Int64
}

func (p *countingProvider) Tracer(name string, options ...trace.TracerOption) trace.Tracer {
	if name == "test" {
		p.calls.Add(1)
	}
	return p.TracerProvider.Tracer(name, options...)
}

// startScraping runs a scrape manager with a single target that serves body.
func startScraping(t *testing.T, body string, to storage.AppendableV2) {
	target := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "text/plain; version=0.0.4")
		_, _ = io.WriteString(w, body)
	}))
	t.Cleanup(target.Close)
	options := &scrape.Options{PassMetadataInContext: true, DiscoveryReloadInterval: model.Duration(10 * time.Millisecond)}
	m, err := scrape.NewManager(options, nil, nil, nil, to, prometheus.NewRegistry())
	require.NoError(t, err)
	cfg, err := config.Load("scrape_configs: [{job_name: a, scrape_interval: 1s}]", slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	require.NoError(t, m.ApplyConfig(cfg))
	groups := make(chan map[string][]*targetgroup.Group, 1)
	address := model.LabelValue(target.Listener.Addr().String())
	groups <- map[string][]*targetgroup.Group{"a": {{Targets: []model.LabelSet{{model.AddressLabel: address}}}}}
	go func() { _ = m.Run(groups) }()
	t.Cleanup(m.Stop)
}

// observingAppendable attaches a stepRecorder to every scrape, and discards the samples.
type observingAppendable struct {
	cancel  bool        // Whether to cancel every request.
	scrapes chan string // Receives the steps of each finished scrape.
}

func (a *observingAppendable) AppenderV2(ctx context.Context) storage.AppenderV2 {
	if target, ok := scrape.TargetFromContext(ctx); ok {
		ObserveScrape(target, &stepRecorder{appendable: a})
	}
	return panickingAppender{}
}

// panickingAppender panics when it is given the metric "panics".
type panickingAppender struct{}

func (panickingAppender) Append(_ storage.SeriesRef, ls labels.Labels, _, _ int64, _ float64,
	_ *histogram.Histogram, _ *histogram.FloatHistogram, _ storage.AppendV2Options,
) (storage.SeriesRef, error) {
	if ls.Get(model.MetricNameLabel) == "panics" {
		panic("injected")
	}
	return 0, nil
}

func (panickingAppender) Commit() error   { return nil }
func (panickingAppender) Rollback() error { return nil }

// stepRecorder is a ScrapeObserver that records which of its methods are called.
type stepRecorder struct {
	appendable *observingAppendable
	steps      []string
}

func (r *stepRecorder) add(step string) { r.steps = append(r.steps, step) }

func (r *stepRecorder) BeforeRequest(ctx context.Context) context.Context {
	r.add("request")
	if !r.appendable.cancel {
		return ctx
	}
	ctx, cancel := context.WithCancel(ctx)
	cancel()
	return ctx
}

func (r *stepRecorder) AfterParse()                   { r.add("parsed") }
func (r *stepRecorder) BeforeCommit()                 { r.add("commit") }
func (r *stepRecorder) Panicked(reason any, _ []byte) { r.add(fmt.Sprint("panic: ", reason)) }

func (r *stepRecorder) Done() {
	select {
	case r.appendable.scrapes <- strings.Join(r.steps, ", "):
	default:
	}
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape_test

import (
	"context"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/discovery"
	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	promscrape "github.com/prometheus/prometheus/scrape"
	"github.com/prometheus/prometheus/storage"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/monitor/appender"
	"github.com/deucaliondb/deucalion/monitor/scrape"
	"github.com/deucaliondb/deucalion/test/testkit/testnode"
)

// singleNode is a Scraper on a fake single-node cluster without Raft.
type singleNode struct {
	*testnode.Solo
	*scrape.FakePeer
	*scrape.Scraper
	registry *prometheus.Registry
}

// startSingleNode starts a Scraper with the given configuration.
func startSingleNode(t *testing.T, yaml string, modify ...func(*scrape.Options)) *singleNode {
	t.Helper()
	a := &singleNode{Solo: testnode.NewSolo(t), FakePeer: scrape.NewFakePeer(testnode.NewNetwork("n1").Peers[0]), registry: prometheus.NewRegistry()}
	sd, err := discovery.CreateAndRegisterSDMetrics(a.registry)
	require.NoError(t, err)
	o := scrape.Options{
		Cluster: scrape.FakeCluster(a), Records: a.FSM, StoredLabels: a.FSM.StoredLabels, SDMetrics: sd, Logger: testnode.Logger(t), Registerer: a.registry,
		Appendable:        panickingAppendable{appender.New(appender.Options{FSM: a.FSM, Clock: testnode.Lone("n1"), Proposer: a, Registerer: a.registry})},
		DiscoveryInterval: model.Duration(50 * time.Millisecond),
		Suspects:          testnode.NewQuarantine(t),
	}
	for _, m := range modify {
		m(&o)
	}
	a.Scraper, err = scrape.New(o)
	require.NoError(t, err)
	a.configure(t, yaml)
	a.Start()
	t.Cleanup(func() { _ = a.Stop(context.Background()) })
	return a
}

func (a *singleNode) configure(t *testing.T, yaml string) {
	t.Helper()
	cfg, err := config.Load(yaml, slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	require.NoError(t, a.ApplyConfig(cfg))
}

// awaitHealth waits until there are n targets, and each is up or down as the function up says for
// its job.
func (a *singleNode) awaitHealth(t *testing.T, n int, up func(job string) bool) {
	t.Helper()
	require.Eventually(t, func() bool {
		active := 0
		for job, targets := range a.Pools().TargetsActive() {
			for _, target := range targets {
				active++
				want := promscrape.HealthBad
				if up(job) {
					want = promscrape.HealthGood
				}
				if target.Health() != want {
					return false
				}
			}
		}
		return active == n
	}, testnode.Timeout, 10*time.Millisecond)
}

// values returns the sample values of a job's metric, each followed by a space.
func (a *singleNode) values(t *testing.T, name, job string) (out string) {
	t.Helper()
	for ls, values := range samples(t, a.FSM, name) {
		if strings.Contains(ls, `job="`+job+`"`) {
			out += strings.Join(values, " ") + " "
		}
	}
	return out
}

func (a *singleNode) metric(t *testing.T, name string) float64 {
	return testnode.Sum(t, a.registry, name)
}

// panickingAppendable simulates a bug in Prometheus by panicking on the metric "injected".
type panickingAppendable struct{ storage.AppendableV2 }

func (p panickingAppendable) AppenderV2(ctx context.Context) storage.AppenderV2 {
	return panickingAppender{p.AppendableV2.AppenderV2(ctx)}
}

type panickingAppender struct{ storage.AppenderV2 }

func (a panickingAppender) Append(ref storage.SeriesRef, ls labels.Labels, st, t int64, v float64,
	h *histogram.Histogram, fh *histogram.FloatHistogram, o storage.AppendV2Options,
) (storage.SeriesRef, error) {
	if ls.Get("__name__") == "injected" {
		panic("injected")
	}
	return a.AppenderV2.Append(ref, ls, st, t, v, h, fh, o)
}

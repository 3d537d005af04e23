// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api_test

import (
	"context"
	"encoding/json"
	"errors"
	"iter"
	"net/http"
	"net/url"
	"slices"
	"testing"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/scrape"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/api"
)

type fakeScraper struct {
	recent      []*scrape.Target // Of the pool j.
	discovered  []labels.Labels
	errs        map[string][]string
	checkShares func(map[string][]byte)
}

func (s *fakeScraper) RecentTargets() map[string][]*scrape.Target {
	return map[string][]*scrape.Target{"j": slices.Clone(s.recent)}
}

func (s *fakeScraper) DiscoveredLabels(string) iter.Seq[labels.Labels] {
	return slices.Values(s.discovered)
}
func (s *fakeScraper) DiscoveryErrors() map[string][]string { return s.errs }

func (*fakeScraper) Share(_ time.Time, pool string) []byte { return []byte("share of " + pool) }

func (s *fakeScraper) ListWarnings(_ context.Context, _ []string, shares map[string][]byte, _ time.Time, _ string, _ bool) []string {
	if s.checkShares != nil {
		s.checkShares(shares)
	}
	return nil
}

// failedTarget returns someTarget with a secret parameter, if it is not empty, after a failed scrape.
func failedTarget(key string, at time.Time) *scrape.Target {
	b := labels.NewBuilder(labels.FromStrings("job", "j", model.SchemeLabel, "http", model.AddressLabel, "URL", model.MetricsPathLabel, "/metrics"))
	target := scrape.NewTarget(b.Set("__param_key", key).Labels(), &config.DefaultScrapeConfig, nil, nil)
	target.Report(at, time.Second, errors.New("refused"))
	return target
}

func TestMovingTargetIsListedOnce(t *testing.T) {
	scraped := time.Date(2026, 1, 2, 3, 4, 5, 678e6, time.UTC) // As someTarget.
	for name, c := range map[string]struct {
		former    []*scrape.Target
		peerLists string
		wantNodes []string
	}{
		"no new owner yet":            {[]*scrape.Target{failedTarget("", scraped)}, "", []string{"solo"}},
		"new owner has an old result": {[]*scrape.Target{failedTarget("", scraped.Add(time.Second))}, someTarget, []string{"solo"}},
		"new owner has caught up":     {[]*scrape.Target{failedTarget("", scraped)}, someTarget, []string{"b"}},
		"other target":                {[]*scrape.Target{failedTarget("hush", scraped)}, someTarget, []string{"b", "solo"}},
	} {
		i := newInstance(t, func(cfg *api.Config) {
			peer := respondWith(map[string]string{"/api/v1/targets": `{"activeTargets":[` + c.peerLists + `]}`})
			cfg.Cluster, cfg.Scraper = clusterOf(fakePeers{cfg.Cluster.Node.(*node), map[string]http.HandlerFunc{"b": peer}}), &fakeScraper{recent: c.former}
		})
		got := i.get("/api/v1/targets").text
		var nodes []string
		for _, target := range decodeTargets(t, got).ActiveTargets {
			nodes = append(nodes, target.Node)
		}
		require.Equal(t, c.wantNodes, nodes, name)
		require.NotContains(t, got, "hush")
	}
}

func TestMovingTargetIsCountedOnce(t *testing.T) {
	i := newInstance(t, func(cfg *api.Config) {
		peers := map[string]http.HandlerFunc{"b": respondWith(map[string]string{"/api/v1/targets": `{"activeTargetCounts":{},"states":{}}`})}
		cfg.Cluster, cfg.Scraper = clusterOf(fakePeers{cfg.Cluster.Node.(*node), peers}), &fakeScraper{recent: []*scrape.Target{failedTarget("", time.Now())}}
	})
	var got struct {
		Data struct{ ActiveTargetCounts map[string]map[string]int }
	}
	require.NoError(t, json.Unmarshal([]byte(i.get("/api/v1/targets?countsOnly=true").text), &got))
	require.Equal(t, 1, got.Data.ActiveTargetCounts["j"]["down"])
}

func TestPeersSendTheirSharesWithTheList(t *testing.T) {
	simulateTargets(t, func(t *testing.T) {
		i, c := newTwinCluster(t)
		var got map[string][]byte
		c.config.Scraper.(*fakeScraper).checkShares = func(shares map[string][]byte) { got = shares }
		for path, want := range map[string]string{"targets?scrapePool=a": "share of a", "targets/metadata": "share of "} {
			require.Equal(t, http.StatusOK, i.get("/api/v1/"+path).code)
			require.Equal(t, map[string][]byte{"twin": []byte(want)}, got)
		}
	})
}

func TestDiscoveryErrorsOfAllNodes(t *testing.T) {
	i := newInstance(t, func(c *api.Config) {
		peer := respondWith(map[string]string{"/api/v1/targets": `{"discoveryErrors":[{"scrapePool":"j","error":"shared","nodes":["b"]}]}`})
		c.Cluster = clusterOf(fakePeers{c.Cluster.Node.(*node), map[string]http.HandlerFunc{"b": peer}})
		c.Scraper = &fakeScraper{errs: map[string][]string{"j": {"shared", "http://u:hush@sd"}, "other": {"x"}}}
	})
	require.Contains(t, i.get("/api/v1/targets?countsOnly=true&scrapePool=j").text, `"discoveryErrors":[`+
		`{"scrapePool":"j","error":"http://u:xxxxx@sd","nodes":["solo"]},{"scrapePool":"j","error":"shared","nodes":["b","solo"]}]`)
}

func TestRelabelStepsOfRedactedLabels(t *testing.T) {
	const rules = `{"steps":[
		{"rule":{"action":"replace","source_labels":["__param_key"],"regex":"hu(.*)","target_label":"__tmp_part","replacement":"$1"}},
		{"rule":{"action":"replace","source_labels":["__tmp_part"],"regex":"s.*","target_label":"tier","replacement":"gold"}},
		{"rule":{"action":"replace","regex":"(.*)","target_label":"__param_token","replacement":"hush3"}},
		{"rule":{"action":"drop","source_labels":["__param_key"],"regex":"hush2"}}]}`
	target := func(address, key string) labels.Labels {
		return labels.FromStrings("__address__", address, "__param_key", key)
	}
	i := newInstance(t, func(c *api.Config) {
		peer := respondWith(map[string]string{"/api/v1/targets/relabel_steps": rules})
		c.Cluster = clusterOf(fakePeers{c.Cluster.Node.(*node), map[string]http.HandlerFunc{"b": peer}})
		c.Scraper = &fakeScraper{discovered: []labels.Labels{target("a", "hush1"), target("a", "hush2"), target("b", "hush2")}}
	})
	for _, c := range []struct {
		address, state string
		known, keep    bool
	}{{"a", "", true, true}, {"a", "dropped", true, false}, {"b", "", true, false}, {"c", "", false, true}} {
		shown, err := json.Marshal(target(c.address, "xxxxx"))
		require.NoError(t, err)
		got := i.get("/api/v1/targets/relabel_steps?" + url.Values{"scrapePool": {"j"}, "labels": {string(shown)}, "state": {c.state}}.Encode()).text
		require.NotRegexp(t, `hu|sh\d`, got)
		var response struct {
			Warnings []string
			Data     struct {
				Steps []struct {
					Output map[string]string
					Keep   bool
				}
			}
		}
		require.NoError(t, json.Unmarshal([]byte(got), &response))
		require.Equal(t, c.keep, response.Data.Steps[3].Keep, c)
		if !c.known {
			require.Contains(t, got, "may show a wrong result")
			continue
		}
		require.Equal(t, map[string]string{
			"__address__": c.address, "__param_key": "xxxxx", "__tmp_part": "xxxxx", "tier": "gold", "__param_token": "xxxxx",
		}, response.Data.Steps[2].Output)
	}
}

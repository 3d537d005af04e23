// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package sharding_test

import (
	"context"
	"fmt"
	"math"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/prompb"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// ruleSetup is the Thanos Query for global rules, over shards with the Operator's external labels.
type ruleSetup struct {
	shards []*client.Client
	guard  *client.Client
	now    time.Time
}

func TestGlobalRules(t *testing.T) {
	t.Parallel()
	first, second := guardedShard(t, `shard: "0", prometheus: k8s`), guardedShard(t, `shard: "1", prometheus: k8s`)
	s := ruleSetup{shards: harness.Clients(t, []*local.Server{first, second}), now: time.Now()}
	s.guard, _ = guardedQuery(t, first.Addr, second.Addr, "--query.mode=local", "--query.replica-label=shard", "--query.replica-label=prometheus")
	awaitValues(t, s.guard, map[string]float64{`vector(1)`: 1})
	t.Run("unchanged expressions", s.testUnchangedExpressions)
	t.Run("series in several shards", s.testSeriesInSeveralShards)
	t.Run("moved target", s.testMovedTarget)
	t.Run("resets", s.testResets)
	t.Run("restored alerts", s.testRestoredAlerts)
	_, err := s.guard.Get(t.Context(), "/api/v1/alerts", nil)
	require.ErrorContains(t, err, "alerts of only one shard")
}

// write stores values at intervals of 15 seconds. The last one has the given age. series is the
// metric name, followed by label names and values.
func (s ruleSetup) write(t *testing.T, shard int, series string, age time.Duration, values ...float64) {
	t.Helper()
	ts := prompb.TimeSeries{Labels: client.Labels(strings.Fields("__name__ " + series)...)}
	for i, v := range values {
		at := s.now.Add(-age - time.Duration(len(values)-1-i)*15*time.Second)
		ts.Samples = append(ts.Samples, prompb.Sample{Timestamp: at.UnixMilli(), Value: v})
	}
	require.NoError(t, s.shards[shard].Write(t.Context(), []prompb.TimeSeries{ts}))
}

func (s ruleSetup) expect(t *testing.T, expr string, want ...string) {
	t.Helper()
	result, err := s.guard.Query(t.Context(), expr, s.now.UnixMilli())
	require.NoError(t, err, expr)
	var got []string
	for _, series := range result.Series {
		got = append(got, series.Points[0].Value)
	}
	assert.ElementsMatch(t, want, got, expr)
}

func (s ruleSetup) testUnchangedExpressions(t *testing.T) {
	s.write(t, 0, "up instance a job etcd", 0, 1)
	s.write(t, 0, "up instance b job etcd", 0, 1)
	s.write(t, 1, "up instance c job etcd", 0, 0)
	s.expect(t, `sum without (instance) (up) <= count without (instance) (up) / 2`)
	s.expect(t, `sum without (instance) (up{job!="shard"}) # by shard`, "2")
	s.expect(t, `absent(up{job="etcd"} == 1)`)

	s.write(t, 0, "used pod a", 0, 95)
	s.write(t, 1, "used pod b", 0, 90)
	s.write(t, 0, "capacity pod a", 0, 100)
	s.write(t, 0, "capacity pod b", 0, 100)
	s.expect(t, `used / capacity`, "0.95", "0.9")
	s.expect(t, `used / on (pod) capacity > 0.8 and capacity > 0`, "0.95", "0.9")

	// Rules that were written for the shard label keep their meaning too.
	s.expect(t, `count by (shard) (up)`, "2", "1")
	s.expect(t, `count(up{shard="1"})`, "1")
	s.expect(t, `used / ignoring (shard) capacity`, "0.95", "0.9")
}

func (s ruleSetup) testSeriesInSeveralShards(t *testing.T) {
	_, alert, _ := strings.Cut(readFile(t, "../../../deploy/sharding/rules.yml"), "expr: |")
	alert, _, _ = strings.Cut(alert, "for:")
	s.expect(t, alert)
	s.write(t, 0, "job:used:sum", 0, 95)
	s.write(t, 1, "job:used:sum", 0, 90)
	s.expect(t, `count(job:used:sum)`, "1")
	s.expect(t, `sum without (shard) (job:used:sum)`, "185")
	s.expect(t, alert, "1")
}

// The counter rises by one per second, and is reset before it moves. Both shards scrape it briefly.
func (s ruleSetup) testMovedTarget(t *testing.T) {
	stale := math.Float64frombits(value.StaleNaN)
	s.write(t, 0, "moved_total", 80*time.Second, 1000, 1015, 15, 30, 45, 60, 75, stale)
	s.write(t, 1, "moved_total", 0, 65, 80, 95, 110, 125, 140, 155, 170)
	s.expect(t, `sum(moved_total)`, "170")
	s.expect(t, `max_over_time(count(moved_total)[3m:1s])`, "1")
	// The stale marker hides the series for 35 seconds, whose increase is lost because of the reset.
	// With --deduplication.func=chain, the gap is shorter, but the move counts as further resets.
	s.expect(t, `180 - count_over_time(moved_total[3m:1s])`, "35")
	s.expect(t, `round(increase(moved_total[186s]))`, "151")
}

func (s ruleSetup) testResets(t *testing.T) {
	s.write(t, 1, "restarted_total", 0, 5, 1, 7, 2, 3)
	_, err := s.guard.Query(t.Context(), `resets(restarted_total[1h])`, s.now.UnixMilli())
	require.ErrorContains(t, err, "is always 0")
	_, err = s.guard.Post(t.Context(), "/api/v1/query", url.Values{"query": {strings.Repeat(" ", 550_000) + "resets(x[1h])"}})
	require.ErrorContains(t, err, "at most 512 KiB")
	resp, err := s.guard.Do(t.Context(), http.MethodPost, "/api/v1/query", http.Header{"Content-Type": {"multipart/form-data"}}, nil)
	require.NoError(t, err)
	require.Equal(t, http.StatusUnsupportedMediaType, resp.Status)
	s.expect(t, `resets(last_over_time(restarted_total[1m])[1h:15s])`, "2")
}

// A new Ruler must continue the alerts that an earlier one has stored.
func (s ruleSetup) testRestoredAlerts(t *testing.T) {
	since := s.now.Add(-30 * time.Minute)
	s.write(t, 1, "broken job plain", 0, 1)
	s.write(t, 1, "broken job sharded", 0, 1)
	s.write(t, 0, "ALERTS_FOR_STATE alertname Plain job plain", 0, float64(since.Unix()))
	s.write(t, 0, "ALERTS_FOR_STATE alertname Sharded job sharded source_shard 1", 0, float64(since.Unix()))
	dir := t.TempDir()
	rules := filepath.Join(dir, "rules.yml")
	require.NoError(t, os.WriteFile(rules, []byte(`groups:
- name: global
  interval: 1s
  rules:
  - {alert: Plain, for: 1h, expr: 'broken{job="plain"}'}
  - alert: Sharded
    for: 1h
    expr: count by (job, source_shard) (label_replace(broken{job="sharded"}, "source_shard", "$1", "shard", "(.+)"))
`), 0o644))
	config := strings.ReplaceAll(readFile(t, "../../../deploy/sharding/ruler.yml"), "http://@ADDRESS@", s.shards[0].URL)
	ruler := harness.PrepareProgram(t, harness.BuildThanos(t), func(addr string) []string {
		return []string{
			"rule", "--http-address=" + addr, "--grpc-address=127.0.0.1:0", "--data-dir=" + dir, "--rule-file=" + rules,
			"--query=" + strings.TrimPrefix(s.guard.URL, "http://"), "--remote-write.config=" + config,
		}
	})
	require.NoError(t, ruler.Start())
	harness.WaitReady(t, ruler)
	c := harness.Clients(t, []*local.Server{ruler})[0]
	for _, job := range []string{"plain", "sharded"} {
		await(t, "the restored alert of job "+job, func(context.Context) error {
			activeAt, err := time.Parse(time.RFC3339, rulerAlerts(t, c)[job])
			if err == nil && !activeAt.Before(s.now) {
				err = fmt.Errorf("active since %s, want about %s", activeAt, since)
			}
			return err
		})
	}
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package pairs_test

import (
	"context"
	"errors"
	"fmt"
	"math"
	"net/url"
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

// cases lists the samples that the replicas a and b send, in order, and the samples that must be
// stored. "a30" is a's sample at second 30. The suffix "!" means a stale marker, and "-" the value
// 0.
var cases = []struct{ series, sent, stored string }{
	{"both_live", "a0 b6 a15 b21 a30 b36", "0 15 30"},
	{"a_dies", "a0 b6 a15 b21 a30 b36 b51 b66 b81", "0 15 30 51 66 81"},
	{"a_dies_and_b_is_later", "a0 b10 a15 b25 a30 b40 b55 b70 b85", "0 15 30 40 55 70 85"},
	{"a_returns", "a0 b6 a15 b21 a30 b36 b51 b66 b81 a90 b96 a105 b111 a120", "0 15 30 51 66 81 96 111"},
	{"a_loses_the_target", "a0 b6 a15 b21 a30! b36", "0 15 36"},
	{"target_is_gone", "a0 b6 a15 b21 a30! b36!", "0 15 30!"},
	{"a_has_a_backlog", "a0 b6 a15 b21 b36 b51 b66 a30 a45 a60", "0 15 36 51 66"},
	{"b_was_restarted", "a0 b6 a15 b21 b36 b51 b111 b126 a30 a45 a60 a75 a90 a105", "0 15 36 51 60 75 90 111 126"},
	{"rules", "a0 b0 a15 b15 a30 b30 b45 b60 b75", "0 15 30 45 60 75"},
	{"retries", "a0 b6 a15 a15 b21 b6 a30 b21 b36", "0 15 30"},
	{"up", "a0 b6 a15 b21 a30- b36 a45- b51", "0 15 36 51"},
	{"deleted", "a0 b10 a15 b25 a30 b40 DELETE b55 b70 b85 b100", "0 15 30 55 70 85 100"},
}

// sample parses a sample in the notation of cases. Its time is relative to base.
func sample(text string, base time.Time) prompb.Sample {
	at := int64(0)
	_, _ = fmt.Sscanf(strings.TrimRight(text[1:], "!-"), "%d", &at)
	s := prompb.Sample{Timestamp: base.UnixMilli() + at*1000, Value: float64(at + 1)}
	switch text[len(text)-1] {
	case '!':
		s.Value = math.Float64frombits(value.StaleNaN)
	case '-':
		s.Value = 0
	}
	return s
}

// times formats a series in the notation of cases.
func times(samples []client.Sample, base time.Time) string {
	var out []string
	for _, s := range samples {
		text := fmt.Sprint((s.T - base.UnixMilli()) / 1000)
		if v := math.Float64frombits(s.Bits); value.IsStaleNaN(v) {
			text += "!"
		} else if v == 0 {
			text += "-"
		}
		out = append(out, text)
	}
	return strings.Join(out, " ")
}

// transfer transfers leadership to another node.
func transfer(t *testing.T, c *local.Cluster) {
	t.Helper()
	leader := harness.Leader(t, c)
	cl := leader.Client()
	defer cl.Close()
	_, err := cl.Post(t.Context(), "/api/v1/admin/cluster/transfer_leader", url.Values{"id": {c.Followers(leader)[0].Name}})
	require.NoError(t, err)
	harness.Await(t, time.Minute, "another leader", func(ctx context.Context) error {
		if now, err := c.Leader(ctx); err != nil || now == leader {
			return errors.Join(errNotYet, err)
		}
		return nil
	})
}

// TestTable runs the cases while the replicas write to different nodes and the leader changes. It
// checks the result on every node and at the cluster's remote-write endpoint.
func TestTable(t *testing.T) {
	sink := harness.Stock(t, local.StockOptions{
		Bin: harness.BuildStock(t), Config: "storage: {tsdb: {out_of_order_time_window: 10m}}", Flags: []string{"--web.enable-remote-write-receiver"},
	})
	c := start(t, "remote_write: [{url: 'http://"+sink.Addr+"/api/v1/write', queue_config: {batch_send_deadline: 100ms}}]\n")
	sinkClient := sink.Client()
	defer sinkClient.Close()
	base := time.Now().Add(-5 * time.Minute).Truncate(time.Second)
	nodes := harness.Clients(t, c.Nodes)
	harness.Await(t, time.Minute, "the first sample at the remote-write endpoint", func(ctx context.Context) error {
		first := prompb.TimeSeries{Labels: client.Labels("__name__", "first"), Samples: []prompb.Sample{{Timestamp: time.Now().UnixMilli()}}}
		if err := nodes[0].Write(ctx, []prompb.TimeSeries{first}); err != nil {
			return err
		}
		if got, err := sinkClient.ReadAll(ctx); err != nil || got.Len() == 0 {
			return errors.Join(errNotYet, err)
		}
		return nil
	})

	for step, more := 0, true; more; step++ {
		if step == 3 || step == 6 {
			transfer(t, c)
		}
		more = false
		requests := map[byte][]prompb.TimeSeries{}
		for _, x := range cases {
			sent := strings.Fields(x.sent)
			if step >= len(sent) {
				continue
			}
			more = true
			if sent[step] == "DELETE" {
				at := base.Add(40 * time.Second).UnixMilli()
				require.NoError(t, nodes[2].Delete(t.Context(), url.Values{
					"match[]": {x.series}, "start": {client.Seconds(at - 5000)}, "end": {client.Seconds(at + 5000)},
				}))
				continue
			}
			by := sent[step][0]
			requests[by] = append(requests[by], prompb.TimeSeries{
				Labels: client.Labels("__name__", x.series, "replica", string(by)), Samples: []prompb.Sample{sample(sent[step], base)},
			})
		}
		for by, series := range requests { // The order is irrelevant because the series differ.
			require.NoError(t, nodes[(int(by)+step/4)%len(nodes)].Write(t.Context(), series), "step %d of %c", step, by)
		}
	}

	harness.Same(t, c)
	for _, n := range c.Nodes {
		data := harness.ReadAll(t, n)
		for _, x := range cases {
			assert.Equal(t, x.stored, times(data[fmt.Sprintf(`{__name__=%q}`, x.series)], base), "%s on %s: %s", x.series, n.Name, x.sent)
		}
	}
	if t.Failed() {
		return
	}
	harness.Await(t, time.Minute, "the same samples at the remote-write endpoint", func(ctx context.Context) error {
		data, err := sinkClient.ReadAll(ctx)
		for _, x := range cases {
			if got := times(data[fmt.Sprintf(`{__name__=%q}`, x.series)], base); got != x.stored {
				err = errors.Join(err, fmt.Errorf("%w: %s has %s", errNotYet, x.series, got))
			}
		}
		return err
	})
}

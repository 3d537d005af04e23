// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package pairs_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// The scrape timeout is 0.9 intervals. queries_test.go depends on that.
const global = `global: {scrape_interval: %[1]s, evaluation_interval: %[1]s, scrape_timeout: %s, external_labels: {%s}}
rule_files: [rules.yml]
scrape_configs:
- job_name: pair
  scrape_native_histograms: true
  static_configs:
`

// The shards and small batches spread each scrape over several requests, as in a large Prometheus.
const remoteWrite = `remote_write:
- url: %s/api/v1/write
  protobuf_message: %s
  send_native_histograms: true
  queue_config: {min_shards: 3, max_shards: 3, max_samples_per_send: 30, batch_send_deadline: %s, min_backoff: 30ms, max_backoff: 300ms}
`

// protocols maps remote-write versions to their protobuf message names.
var protocols = map[string]string{"1.0": "prometheus.WriteRequest", "2.0": "io.prometheus.write.v2.Request"}

// ruleTargets are the targets that the rules read. No fault makes them fail, because the cluster
// cannot know which of two plausible rule results is based on complete data.
var ruleTargets = []int{1, 3}

// ruleRange is how far the rules look back, in intervals.
const ruleRange = 8

const rules = `groups:
- name: pair
  rules:
  - {record: 'pair:clock', expr: 'vector(time())'}
  - {record: 'pair:ms:increase', expr: 'increase(pair_ms_total{n=~"1|3"}[%s])'}
  - {record: 'pair:requests:sum', expr: 'sum(pair_requests_total{n=~"1|3"})'}
  - {alert: Always, expr: 'pair_ms_total{n=~"1|3"}', for: %[2]s}
  - {alert: Busy, expr: 'pair_busy{n=~"1|3"} == 1', for: %[2]s}
`

// sender is a Prometheus that scrapes the farm.
type sender struct {
	*local.Stock
	link     *link  // nil if the sender does not use remote write
	restarts []span // from each kill or stop until the sender is ready again
}

// startSender starts a Prometheus whose replica label is by. It writes through l unless l is nil.
// It does not wait until the server is ready.
func (f *farm) startSender(t *testing.T, bin, by string, l *link, protocol string) *sender {
	t.Helper()
	var label, write string
	if l != nil {
		label, write = "replica: "+by, fmt.Sprintf(remoteWrite, l.URL, protocols[protocol], intervals(0.4))
	}
	config := fmt.Sprintf(global, intervals(1), intervals(0.9), label)
	for n := range targets {
		config += fmt.Sprintf("  - {targets: [%q], labels: {__metrics_path__: /%s/%d, 'n': '%[3]d'}}\n", f.Listener.Addr(), by, n)
	}
	dir := filepath.Join(t.TempDir(), by)
	require.NoError(t, os.Mkdir(dir, 0o755))
	require.NoError(t, os.WriteFile(filepath.Join(dir, "rules.yml"), fmt.Appendf(nil, rules, intervals(ruleRange), intervals(5)), 0o644))
	s := &sender{link: l, Stock: harness.PrepareStock(t, local.StockOptions{
		Bin: bin, Dir: dir, Config: config + write, Flags: []string{"--scrape.discovery-reload-interval=200ms"},
	})}
	s.Name = by
	require.NoError(t, s.Start())
	return s
}

var errNotYet = errors.New("not yet")

// awaitDelivery waits until the sender has delivered all samples up to the given time. Each shard
// sends in order, so it is enough to see a later sample of every permanent series.
func (s *sender) awaitDelivery(t *testing.T, until time.Time) {
	t.Helper()
	harness.Await(t, 3*time.Minute, "the samples of "+s.Name, func(context.Context) error {
		all := s.link.samples(t)
		if len(all) < targets*reportSeries {
			return fmt.Errorf("%w: only %d series", errNotYet, len(all))
		}
		for key, samples := range all {
			last := samples[len(samples)-1]
			if !strings.Contains(key, "pod=") && !strings.Contains(key, "ALERTS") && (last.t < until.UnixMilli() || last.accepted == never) {
				return fmt.Errorf("%w: %s", errNotYet, key)
			}
		}
		return nil
	})
}

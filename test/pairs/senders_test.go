// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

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

	"github.com/deucaliondb/deucalion/test/client"
	"github.com/deucaliondb/deucalion/test/harness"
	"github.com/deucaliondb/deucalion/test/local"
)

// interval is the scrape interval. All other durations are scaled to it from their usual values for
// an interval of 15 seconds.
const interval = time.Second

// The scrape timeout prevents a scrape from being so slow that it returns the next scrape's values.
const global = "global: {scrape_interval: 1s, scrape_timeout: 500ms, external_labels: {replica: %s}}\n"

const remoteWrite = `remote_write:
- url: %s/api/v1/write
  protobuf_message: %s
  send_native_histograms: true
  queue_config: {batch_send_deadline: 300ms, min_backoff: 30ms, max_backoff: 300ms}
`

// protocols maps remote-write versions to their protobuf message names.
var protocols = map[string]string{"1.0": "prometheus.WriteRequest", "2.0": "io.prometheus.write.v2.Request"}

const scrapes = `scrape_configs:
- job_name: pair
  scrape_native_histograms: true
  file_sd_configs: [{files: [targets.json], refresh_interval: 1s}]
`

// sender is a Prometheus that scrapes the farm.
type sender struct {
	*local.Stock
	link *link // nil if the sender does not use remote write

	targets string // path of the file_sd target list
}

// startSender starts a Prometheus whose replica label is by. It writes through l unless l is nil.
func (f *farm) startSender(t *testing.T, bin, by string, l *link, protocol string) *sender {
	t.Helper()
	config := fmt.Sprintf(global, by) + scrapes
	if l != nil {
		config += fmt.Sprintf(remoteWrite, l.URL, protocols[protocol])
	}
	dir := filepath.Join(t.TempDir(), by)
	require.NoError(t, os.Mkdir(dir, 0o755))
	s := &sender{link: l, targets: filepath.Join(dir, "targets.json")}
	var list []string
	for i := range targets {
		list = append(list, fmt.Sprintf(`{"targets": [%q], "labels": {"__metrics_path__": "/%s/%d", "n": "%d"}}`, f.Listener.Addr(), by, i, i))
	}
	s.scrape(t, list...)
	s.Stock = harness.Stock(t, local.StockOptions{Bin: bin, Dir: dir, Config: config})
	return s
}

// scrape replaces the sender's targets.
func (s *sender) scrape(t *testing.T, list ...string) {
	t.Helper()
	next := s.targets + ".next"
	require.NoError(t, os.WriteFile(next, []byte("["+strings.Join(list, ",")+"]"), 0o644))
	require.NoError(t, os.Rename(next, s.targets))
}

var errNotYet = errors.New("not yet")

// finish removes all targets and waits until a stale marker has been delivered for every series,
// which implies that all samples have been delivered.
func (s *sender) finish(t *testing.T) {
	t.Helper()
	s.scrape(t)
	harness.Await(t, time.Minute, "the last samples of "+s.link.sender, func(context.Context) error {
		n := 0
		for _, samples := range s.link.samples(t) {
			if !samples[len(samples)-1].stale {
				n++
			}
		}
		if n > 0 {
			return fmt.Errorf("%w: %d series are not stale", errNotYet, n)
		}
		return nil
	})
}

// query returns the values of an instant query by label set.
func query(t *testing.T, n *local.Server, expr string, at time.Time) map[string]float64 {
	t.Helper()
	c := n.Client()
	defer c.Close()
	res, err := c.At(client.Linearizable).Query(t.Context(), expr, at.UnixMilli())
	require.NoError(t, err)
	out := map[string]float64{}
	for _, s := range res.Series {
		v := 0.0
		_, err := fmt.Sscan(s.Points[0].Value, &v)
		require.NoError(t, err)
		out[s.Labels] = v
	}
	return out
}

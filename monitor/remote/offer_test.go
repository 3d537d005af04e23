// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remote

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"math"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/metadata"
	promstorage "github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/storage/remote"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/tsdbutil"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/rollout"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/kv"
	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/storage/diskbudget"
	"github.com/deucaliondb/deucalion/test/testkit/testnode"
)

const (
	unsentMetric = "deucalion_island_unsent_samples_total"
	minute       = int64(60_000)
)

// everyMinute returns n samples of each named series, from time 0 on.
func everyMinute(n int64, names ...string) map[string][]storage.Sample {
	series := map[string][]storage.Sample{}
	for _, name := range names {
		for i := range n {
			series[name] = append(series[name], storage.Sample{T: i * minute, V: 1})
		}
	}
	return series
}

// agree commits the agreed relabeling of an endpoint, as the leader of a cluster does.
func (s *solo) agree(id, hash string) {
	key := kv.AgreedConfig.Prefix() + string(rollout.WriteRelabeling) + "/" + id
	_, err := testnode.Write(s.t.Context(), s.log.FSM, s.log, func(b *fsm.Batch) {
		b.SetWriteOptions(entry.WriteOptions{Values: map[string][]byte{key: []byte(hash)}})
	})
	require.NoError(s.t, err)
}

// reloadCluster applies a configuration, and makes its endpoints the agreed ones.
func (s *solo) reloadCluster(config string) {
	for _, e := range s.currentEndpoints() {
		s.agree(e.id, rollout.Removed)
	}
	require.NoError(s.t, s.ApplyConfig(loadConfig(s.t, config)))
	for _, e := range s.currentEndpoints() {
		s.agree(e.id, e.relabeling)
	}
}

// offer makes the node's endpoints the agreed ones, passes a block to the Shipper, and deletes the
// block like an island.
func (s *solo) offer(series map[string][]storage.Sample) {
	for _, e := range s.currentEndpoints() {
		s.agree(e.id, e.relabeling)
	}
	dir := s.t.TempDir()
	w, err := tsdb.NewBlockWriter(slog.New(slog.DiscardHandler), dir, math.MaxInt64/4)
	require.NoError(s.t, err)
	app := w.AppenderV2(s.t.Context())
	for name, samples := range series {
		for _, x := range samples {
			_, err := app.Append(0, labels.FromStrings("__name__", name), 0, x.T, x.V, x.H, x.FH, promstorage.AOptions{})
			require.NoError(s.t, err)
		}
	}
	require.NoError(s.t, app.Commit())
	id, err := w.Flush(s.t.Context())
	require.NoError(s.t, err)
	require.NoError(s.t, w.Close())
	start := time.Now()
	s.Offer(filepath.Join(dir, id.String()), s.log.FSM.LastDelete())
	require.Zero(s.t, time.Since(start), "the merge must not wait")
	require.NoError(s.t, os.RemoveAll(dir))
}

func (s *solo) propose(data []byte) {
	_, err := s.log.Propose(s.t.Context(), data)
	require.NoError(s.t, err)
}

func (s *solo) deleteSeries(name string, mint, maxt int64) {
	selector := []*labels.Matcher{labels.MustNewMatcher(labels.MatchEqual, "__name__", name)}
	s.propose(entry.EncodeDelete(entry.Delete{Mint: mint, Maxt: maxt, Selectors: [][]*labels.Matcher{selector}}))
}

func (s *solo) requireOffersOver(unsent int) {
	s.t.Helper()
	require.EqualValues(s.t, unsent, s.metric(unsentMetric))
	require.Zero(s.t, durable.Size(s.dir))
}

// newFilteredSolo is like newSimulatedSolo, but a request fails if status returns other than 0 for it.
// That function gets the host and the oldest timestamp of a Remote-Write 1.0 request.
func newFilteredSolo(t *testing.T, config string, status func(host string, oldest int64) int) (*solo, *sink) {
	to := &sink{got: map[string]int{}}
	return newSolo(t, loadConfig(t, config), func(o *ShipperOptions) {
		o.Transport = roundTripperFunc(func(r *http.Request) (*http.Response, error) {
			time.Sleep(time.Millisecond)
			body, _ := io.ReadAll(r.Body)
			r.Body = io.NopCloser(bytes.NewReader(body))
			req, err := remote.DecodeWriteRequest(bytes.NewReader(body))
			if err != nil {
				return nil, err
			}
			oldest := int64(math.MaxInt64)
			for _, series := range req.Timeseries {
				oldest = min(oldest, series.Samples[0].Timestamp)
			}
			w := httptest.NewRecorder()
			if code := status(r.URL.Host, oldest); code != 0 {
				http.Error(w, "injected failure for some series", code)
			} else {
				to.ServeHTTP(w, r)
			}
			return w.Result(), nil
		})
	}), to
}

func TestOfferFollowsTheConfiguration(t *testing.T) {
	for _, proto := range []string{"prometheus.WriteRequest", "io.prometheus.write.v2.Request"} {
		synctest.Test(t, func(t *testing.T) {
			s, to := newSimulatedSolo(t, `
global: {external_labels: {site: a}}
remote_write:
- url: http://sink.invalid
  protobuf_message: `+proto+`
  send_native_histograms: true
  metadata_config: {send: false}
  write_relabel_configs: [{source_labels: [__name__], regex: secret, action: drop}]`)
			to.metadata = map[string]string{}
			_, err := testnode.Write(t.Context(), s.log.FSM, s.log, func(b *fsm.Batch) {
				b.Metadata("m", metadata.Metadata{Type: "counter", Help: "help text"})
			})
			require.NoError(t, err)
			h, fh := tsdbutil.GenerateTestHistogram(3), tsdbutil.GenerateTestFloatHistogram(4)
			series := everyMinute(12, "m_total", "secret")
			series["h"] = []storage.Sample{{T: 1000, H: h}, {T: 2000, FH: fh}}
			want := map[string]int{
				fmt.Sprintf(`{__name__="h", site="a"} 1000 histogram %v`, h.Sum):  1,
				fmt.Sprintf(`{__name__="h", site="a"} 2000 histogram %v`, fh.Sum): 1,
			}
			for _, x := range series["m_total"] {
				want[fmt.Sprintf(`{__name__="m_total", site="a"} %d 1`, x.T)] = 1
			}
			for i := range 2 * readAhead {
				series[fmt.Sprint("many", i)] = []storage.Sample{{T: 5, V: 1}}
				want[fmt.Sprintf(`{__name__="many%d", site="a"} 5 1`, i)] = 1
			}
			s.offer(series)
			time.Sleep(10 * time.Second)
			require.Equal(t, want, to.seen())
			if proto != "prometheus.WriteRequest" {
				require.Equal(t, "help text", to.metadata["m_total"])
			}
			s.requireOffersOver(0)
		})
	}
}

// The endpoint's window begins within the block. The rejections are no fault of the live queue.
func TestOfferCountsRejections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var rejections atomic.Int64
		s, to := newFilteredSolo(t, "remote_write: [{url: 'http://sink.invalid'}]", func(_ string, oldest int64) int {
			if oldest >= 8*minute {
				return 0
			}
			rejections.Add(1)
			return http.StatusBadRequest
		})
		s.offer(everyMinute(30, "a", "b"))
		time.Sleep(time.Minute)
		require.Len(t, to.seen(), 2*20)
		require.EqualValues(t, 2, rejections.Load())
		s.requireOffersOver(2 * 10)
		require.EqualValues(t, 2*10, s.metric(droppedMetric))
		require.Zero(t, s.metric("prometheus_remote_storage_samples_failed_total"))
	})
}

// An endpoint without an out-of-order window would reject the log's sample after the offer.
func TestOfferWaitsForTheLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, to := newSimulatedSolo(t, simulatedEndpoint)
		to.ordered = map[string]int64{}
		s.resign()
		tail := s.add("a", 1000, 1)
		s.offer(map[string][]storage.Sample{"a": {{T: 2000, V: 2}}})
		time.Sleep(time.Minute)
		require.Empty(t, to.seen())
		s.lead()
		time.Sleep(time.Minute)
		require.Equal(t, map[string]int{tail: 1, `{__name__="a"} 2000 2`: 1}, to.seen())
		s.requireOffersOver(0)
	})
}

// One endpoint fails all old samples. That holds up neither its live samples nor the other endpoint.
func TestOfferToFailingEndpoint(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const config = "remote_write: [{url: 'http://good.invalid'}, {url: 'http://bad.invalid', queue_config: {max_backoff: 30s}}]"
		s, to := newFilteredSolo(t, config, func(host string, oldest int64) int {
			if host == "bad.invalid" && oldest < 100*minute {
				return http.StatusServiceUnavailable
			}
			return 0
		})
		s.offer(everyMinute(10, "a"))
		s.offer(everyMinute(10, "b"))
		time.Sleep(10 * time.Second)
		require.Len(t, to.seen(), 20)
		live := s.add("a", 100*minute, 1)
		time.Sleep(maxBatchDeadline + 10*time.Millisecond)
		require.Equal(t, 2, to.seen()[live])
		require.Zero(t, s.metric("deucalion_remote_storage_failing"))
		require.Zero(t, s.metric(unsentMetric))
		time.Sleep(offerLifetime + time.Minute)
		s.requireOffersOver(20)
	})
}

// Only one of two endpoints has received the samples when the node crashes. The crash tears the
// marker of one offer.
func TestOfferSurvivesCrash(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const config = "remote_write: [{url: 'http://good.invalid'}, {url: 'http://bad.invalid'}]"
		s, _ := newFilteredSolo(t, config, func(host string, _ int64) int {
			if host == "bad.invalid" {
				return http.StatusServiceUnavailable
			}
			return 0
		})
		s.offer(everyMinute(10, "a"))
		s.offer(everyMinute(5, "b"))
		time.Sleep(10 * time.Second)
		crashed := t.TempDir()
		require.NoError(t, os.CopyFS(crashed, os.DirFS(s.opts.Dir)))
		markers, err := filepath.Glob(filepath.Join(crashed, "*", filepath.Base(s.currentOffers()[1].dir), markerPrefix+"*"))
		require.NoError(t, err)
		require.Len(t, markers, 1)
		require.NoError(t, os.Truncate(markers[0], 10))
		s.requireResumed(config, crashed, 10, 5)
	})
}

func TestOfferSurvivesShutdown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, to := newSimulatedSolo(t, simulatedEndpoint)
		to.setStatus(http.StatusServiceUnavailable)
		s.offer(everyMinute(2, "a", "b"))
		time.Sleep(time.Minute)
		require.NoError(t, s.Stop(t.Context()))
		require.Zero(t, s.metric(unsentMetric))
		s.requireResumed(simulatedEndpoint, s.opts.Dir, 4, 0)
	})
}

// requireResumed starts a Shipper in dir, with the log of s.
func (s *solo) requireResumed(config, dir string, sent, unsent int) {
	restarted, to := newSimulatedSolo(s.t, config, func(o *ShipperOptions) {
		o.Cluster.WhileLeading(func(context.Context, uint64) {})
		o.Dir, o.FSM, o.Cluster = dir, s.log.FSM, loneCluster(s.log)
		o.Cluster.WhileLeading = func(func(context.Context, uint64)) {}
	})
	time.Sleep(time.Minute)
	require.Len(s.t, to.seen(), sent)
	require.Zero(s.t, to.duplicates())
	restarted.requireOffersOver(unsent)
}

func TestOfferLeavesTheRateLimitToLiveSamples(t *testing.T) {
	for retry, want := range map[bool]struct{ sent, unsent int }{false: {0, 60}, true: {60, 0}} {
		synctest.Test(t, func(t *testing.T) {
			var requests atomic.Int64
			config := fmt.Sprintf("remote_write: [{url: 'http://sink.invalid', queue_config: {max_samples_per_send: 2, retry_on_http_429: %v}}]", retry)
			s, to := newFilteredSolo(t, config, func(string, int64) int {
				if requests.Add(1) == 1 {
					return http.StatusTooManyRequests
				}
				return 0
			})
			s.offer(everyMinute(30, "a", "b"))
			time.Sleep(rateLimitPause - time.Second)
			require.EqualValues(t, 1, requests.Load())
			time.Sleep(time.Minute)
			require.Len(t, to.seen(), want.sent)
			s.requireOffersOver(want.unsent)
		})
	}
}

// These events happen while the first request waits for the endpoint to return.
func TestOfferChangesWhileItWaits(t *testing.T) {
	all := []string{`{__name__="a"} 0 1`, `{__name__="a"} 60000 1`, `{__name__="b"} 0 1`, `{__name__="b"} 60000 1`}
	const dropA = "remote_write: [{url: 'http://sink.invalid', write_relabel_configs: [{source_labels: [__name__], regex: a, action: drop}]}]"
	for name, c := range map[string]struct {
		event  func(s *solo)
		sent   []string
		unsent int
	}{
		"nothing": {func(*solo) {}, all, 0},
		"delete":  {func(s *solo) { s.deleteSeries("a", 0, 1000) }, all[1:], 0},
		"forgotten delete": {func(s *solo) {
			s.deleteSeries("a", 0, 1000)
			s.propose(entry.EncodeErase(entry.Erase{Through: s.log.FSM.LastDelete()}))
		}, nil, 4},
		"relabeling": {func(s *solo) { s.reloadCluster(dropA) }, all[2:], 0},
		"removal":    {func(s *solo) { s.reloadCluster("") }, nil, 4},
		"low disk": {func(s *solo) {
			s.log.FSM.Storage().DiskBudget().Configure(diskbudget.Config{
				MinFree: 1 << 30, DiskSpace: func(string) (int64, int64, error) { return 1<<30 - 100, 1 << 40, nil },
			})
		}, all, 0},
		"full disk": {func(s *solo) {
			s.log.FSM.Storage().DiskBudget().Configure(diskbudget.Config{
				MinFree: 1 << 30, DiskSpace: func(string) (int64, int64, error) { return 1<<30 + 100, 1 << 40, nil },
			})
		}, nil, 4},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s, to := newSimulatedSolo(t, simulatedEndpoint)
				to.setStatus(http.StatusServiceUnavailable)
				s.offer(everyMinute(2, "a", "b"))
				time.Sleep(time.Minute)
				require.Positive(t, to.attempts())
				c.event(s)
				time.Sleep(2 * pollInterval)
				to.setStatus(0)
				time.Sleep(time.Minute)
				require.Equal(t, c.sent, slices.Sorted(maps.Keys(to.seen())))
				s.requireOffersOver(c.unsent)
			})
		})
	}
}

// A node sends nothing while it may lack a delete, or while its relabeling is outvoted.
func TestOfferNeedsACurrentNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var ready atomic.Bool
		s, to := newSimulatedSolo(t, simulatedEndpoint, func(o *ShipperOptions) {
			o.Cluster.Ready = func() error {
				if ready.Load() {
					return nil
				}
				return cluster.ErrNotReady
			}
		})
		e := s.currentEndpoints()[0]
		s.offer(everyMinute(2, "a"))
		time.Sleep(time.Minute)
		s.agree(e.id, "other")
		ready.Store(true)
		time.Sleep(time.Minute)
		require.Empty(t, to.seen())
		s.agree(e.id, e.relabeling)
		time.Sleep(time.Minute)
		require.Len(t, to.seen(), 2)
		s.requireOffersOver(0)
	})
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remote

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/transport"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/monitor/appender/writers"
	"github.com/deucaliondb/deucalion/storage"
)

// afterOutage is a single node whose cluster has had an outage, and that serves its offers to itself.
type afterOutage struct {
	*http.ServeMux
	Roster
	outage writers.Range
	pages  atomic.Int64
	// failsPage reports whether the request for samples with the given number fails.
	failsPage func(n int64) bool
}

func (*afterOutage) ID() string                                          { return "self" }
func (*afterOutage) Voters() []string                                    { return []string{"self"} }
func (*afterOutage) Reports() map[string]peers.Report                    { return nil }
func (a *afterOutage) Outages() []writers.Range                          { return []writers.Range{a.outage} }
func (*afterOutage) AwaitMerges(context.Context, writers.Range) bool     { return true }
func (*afterOutage) AwaitReturn(context.Context, string, time.Time) bool { return true }
func (a *afterOutage) HandlePeers(path string, h http.Handler)           { a.Handle(path, h) }

func (a *afterOutage) AskPeer(ctx context.Context, id, method, uri string, _ http.Header, body io.Reader) (*http.Response, error) {
	if id != a.ID() {
		return nil, transport.ErrNoHandler
	}
	req := httptest.NewRequestWithContext(ctx, method, uri, body)
	if req.URL.Path == protocol.OfferSamplesPath && a.failsPage(a.pages.Add(1)) {
		return nil, errors.New("connection refused")
	}
	w := httptest.NewRecorder()
	a.ServeHTTP(w, req)
	return w.Result(), nil
}

// newSoloAfterOutage returns a Shipper that is not the leader yet.
func newSoloAfterOutage(t *testing.T) (*solo, *stock, *afterOutage) {
	a := &afterOutage{ServeMux: http.NewServeMux()}
	s, to := newStockSolo(t, bothProtocols, "", func(o *ShipperOptions) { o.Cluster.RPC, o.Cluster.Roster = a, a })
	s.resign()
	synctest.Wait()
	s.opts.Islands = a
	s.propose(entry.EncodeSettings(entry.Settings{OutOfOrderWindow: 24 * time.Hour, MinVersion: entry.Level}))
	s.add("a", -minute, 1)
	a.outage.From = time.Now().UnixMilli()
	time.Sleep(time.Minute)
	a.outage.To = time.Now().UnixMilli()
	return s, to, a
}

// Two islands have alternating samples of four hours, and have merged the later ones first. The log
// has one of the samples in between.
func TestOutageIsSentInOrder(t *testing.T) {
	for name, failedPages := range map[string][]int64{"no fault": nil, "failed pages": {3, 40}} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s, to, a := newSoloAfterOutage(t)
				a.failsPage = func(n int64) bool { return slices.Contains(failedPages, n) }
				s.add("a", 238*minute+1, 1)
				s.add("a", 239*minute, 1) // Stands for the import of this sample.
				s.add("a", 240*minute, 1)
				for _, start := range []int64{120, 121, 0, 1} {
					series := map[string][]storage.Sample{}
					for at := start; at < start+119; at += 2 {
						series["a"] = append(series["a"], storage.Sample{T: at * minute, V: 1})
					}
					for i := 0; start == 0 && i < 2*pageSeries+1; i++ {
						series[fmt.Sprint("many", i)] = []storage.Sample{{T: 0, V: 1}}
					}
					s.offer(series)
				}
				s.lead()
				time.Sleep(20*time.Second + 500*time.Millisecond)
				require.Less(t, to.head.MaxTime(), 200*minute, "the leader must change in the middle")
				s.resign()
				s.lead()
				time.Sleep(2 * time.Minute)
				require.EqualValues(t, 1+240+2+2*pageSeries+1, to.samples())
				require.Zero(t, s.metric(droppedMetric))
				s.requireOffersOver(0)
			})
		})
	}
}

func TestUnreadableOutageDelaysLiveSamplesBriefly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, to, a := newSoloAfterOutage(t)
		a.failsPage = func(int64) bool { return true }
		s.add("a", 10*minute, 1)
		s.offer(everyMinute(10, "a"))
		s.lead()
		time.Sleep(offerPatience + 5*time.Second)
		require.Equal(t, 10*minute, to.head.MaxTime())
		time.Sleep(time.Minute)
		require.EqualValues(t, 10, s.metric(droppedMetric))
		s.requireOffersOver(10)
	})
}

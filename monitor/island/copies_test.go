// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package island

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/entry"
	own "github.com/deucaliondb/deucalion/storage"
)

// link connects a CopyFetcher with the Outbox of one peer.
type link struct {
	CopyFetcher
	mu     sync.Mutex
	outbox *Outbox // Nil while the peer is unreachable.
	stored []int64
	errs   []error
}

func startLink(t *testing.T) *link {
	l := &link{outbox: &Outbox{}}
	l.Patience, l.Peers = 10*time.Second, func() []string { return []string{"peer"} }
	l.Ask = func(ctx context.Context, _, method, uri string, _ http.Header, _ io.Reader) (*http.Response, error) {
		var o *Outbox
		l.locked(func() { o = l.outbox })
		if o == nil {
			return nil, errors.New("unreachable")
		}
		w := httptest.NewRecorder()
		o.ServeHTTP(w, httptest.NewRequestWithContext(ctx, method, uri, http.NoBody))
		return w.Result(), nil
	}
	l.Store = func(s *CopiedScrape) {
		up, x := s.Up()
		count := 0
		for range s.Samples {
			count++
		}
		if up.Get("job") != "own" || count != 3 || s.Slot().Job != "job" {
			t.Errorf("scrape of %s with %d samples and slot %+v", up, count, s.Slot())
		}
		l.locked(func() { l.stored = append(l.stored, x.T) })
	}
	l.Failed = func(err error) { l.locked(func() { l.errs = append(l.errs, err) }) }
	go l.Run(t.Context())
	return l
}

func (l *link) locked(f func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	f()
}

func publish(o *Outbox, at int64) {
	var s CopiedScrape
	s.Add(labels.FromStrings("__name__", "up", "job", "federated"), own.Sample{T: 7, V: 1}, false)
	s.Add(labels.FromStrings("__name__", "h"), own.Sample{T: at, H: &histogram.Histogram{}}, false)
	s.Add(labels.FromStrings("__name__", "up", "job", "own"), own.Sample{T: at, V: 1}, true)
	o.Publish(entry.ScrapeSlot{Target: 1, Job: "job", Every: 15_000}, &s)
}

func TestScrapesArriveOnceAndInOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := startLink(t)
		for at := range int64(3) {
			publish(l.outbox, at)
			time.Sleep(time.Duration(at) * 6 * time.Second)
		}
		restarted := &Outbox{}
		publish(restarted, 3)
		l.locked(func() { l.outbox = restarted })
		time.Sleep(time.Minute)
		l.locked(func() {
			require.Equal(t, []int64{0, 1, 2, 3}, l.stored)
			require.Empty(t, l.errs)
		})
		require.True(t, l.Complete())
		require.Zero(t, restarted.Bytes())
	})
}

func TestUnreachablePeer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := startLink(t)
		peer := l.outbox
		publish(peer, 0)
		time.Sleep(time.Second)
		l.locked(func() { l.outbox = nil })
		time.Sleep(9 * time.Second)
		publish(peer, 1)
		require.True(t, l.Complete(), "a node that has failed must not make the others scrape everything")
		time.Sleep(maxAge + time.Second)
		require.False(t, l.Complete())

		publish(peer, 2)
		l.locked(func() { l.outbox = peer })
		time.Sleep(time.Second)
		require.True(t, l.Complete())
		l.locked(func() {
			require.Equal(t, []int64{0, 2}, l.stored)
			require.ErrorIs(t, l.errs[len(l.errs)-1], errMissed)
		})
	})
}

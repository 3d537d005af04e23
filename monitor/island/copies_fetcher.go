// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package island

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/klauspost/compress/snappy"
	"github.com/prometheus/prometheus/tsdb/encoding"

	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/internal/timeutil"
)

const (
	// pause is the time between two requests to a node, in which its scrapes accumulate.
	pause = 100 * time.Millisecond
	// peerInterval is how often the list of peers is read, and a failed request is repeated.
	peerInterval = 500 * time.Millisecond
)

var errMissed = errors.New("some were dropped before this node fetched them")

// CopyFetcher fetches the scrapes of the other nodes. Safe for concurrent use.
type CopyFetcher struct {
	// Peers returns the IDs of the other live nodes. It returns none while no copies are needed.
	Peers func() []string
	// Ask is transport.RPC.AskPeer.
	Ask func(ctx context.Context, id, method, uri string, header http.Header, body io.Reader) (*http.Response, error)
	// Store is called with the scrapes of each node in order.
	Store func(*CopiedScrape)
	// Failed is called with each error.
	Failed func(error)
	// Patience is how long requests to a live node may fail before Complete reports that. It must
	// exceed the time in which Peers drops a silent node.
	Patience time.Duration

	failing atomic.Int32 // The number of nodes beyond Patience.
}

// Complete reports whether the scrapes of all live nodes arrive.
func (f *CopyFetcher) Complete() bool { return f.failing.Load() == 0 }

// Run fetches until ctx is done.
func (f *CopyFetcher) Run(ctx context.Context) {
	var running sync.WaitGroup
	defer running.Wait()
	stops := map[string]context.CancelFunc{}
	for ; ctx.Err() == nil; timeutil.Sleep(ctx, peerInterval) {
		peers := f.Peers()
		for id, stop := range stops {
			if !slices.Contains(peers, id) {
				stop()
				delete(stops, id)
			}
		}
		for _, id := range peers {
			if stops[id] == nil {
				peerCtx, stop := context.WithCancel(ctx)
				stops[id] = stop
				running.Go(func() { f.follow(peerCtx, id) })
			}
		}
	}
}

// follow fetches the scrapes of one node until ctx is done.
func (f *CopyFetcher) follow(ctx context.Context, id string) {
	var position string
	var failing int32
	defer func() { f.failing.Add(-failing) }()
	succeeded := time.Now()
	for wait := time.Duration(0); ctx.Err() == nil; timeutil.Sleep(ctx, wait) {
		err := f.fetch(ctx, id, &position)
		f.failing.Add(-failing)
		failing, wait = 0, pause
		switch {
		case err == nil, errors.Is(err, errMissed):
			succeeded = time.Now()
		case time.Since(succeeded) < f.Patience:
			err, wait = nil, peerInterval // The node may have stopped.
		default:
			failing, wait = 1, peerInterval
		}
		f.failing.Add(failing)
		if err != nil && ctx.Err() == nil {
			f.Failed(fmt.Errorf("fetch the scrapes of node %s: %w", id, err))
		}
	}
}

// fetch stores the scrapes after a position, and advances it.
func (f *CopyFetcher) fetch(ctx context.Context, id string, position *string) error {
	ctx, cancel := context.WithTimeout(ctx, maxWait+f.Patience)
	defer cancel()
	resp, err := f.Ask(ctx, id, http.MethodGet, protocol.IslandCopiesPath+"?after="+*position, nil, nil)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("status %s", resp.Status)
	}
	body, err := io.ReadAll(io.LimitReader(resp.Body, 2*maxBytes))
	for d := (encoding.Decbuf{B: body}); err == nil && d.Len() > 0; {
		var s *CopiedScrape
		if s, err = decode(&d); err == nil {
			f.Store(s)
		}
	}
	if err != nil {
		return err
	}
	*position = cmp.Or(resp.Header.Get(headerPosition), *position)
	if resp.Header.Get(headerMissed) != "" {
		return errMissed
	}
	return nil
}

func decode(d *encoding.Decbuf) (*CopiedScrape, error) {
	rest := d.B
	s := &CopiedScrape{report: d.Uvarint64()}
	encoded, err := snappy.Decode(nil, d.UvarintBytes())
	if err = cmp.Or(d.Err(), err); err != nil {
		return nil, err
	}
	s.encoded = slices.Clone(rest[:len(rest)-d.Len()])
	_, payload, err := entry.Open(encoded)
	if err != nil {
		return nil, err
	}
	return s, s.entry.Decode(payload)
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remote

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"path/filepath"
	"slices"
	"strconv"
	"sync"

	promstorage "github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/storage/remote"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/index"

	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/transport"
	"github.com/deucaliondb/deucalion/storage/blockfile"
)

const (
	// pageSeries is the number of series in a response of protocol.OfferSamplesPath. The leader reads a
	// page at once, because an unread response would block the peer connection.
	pageSeries = 1000
	// maxMessageBytes limits a list of offers, and a page.
	maxMessageBytes = 256 << 20
)

func (s *Shipper) serveOffers(p transport.PeerHTTP) {
	p.HandlePeers(protocol.OffersPath, http.HandlerFunc(s.serveOfferList))
	p.HandlePeers(protocol.OfferSamplesPath, s.withOffer(s.serveSamples))
	p.HandlePeers(protocol.OfferProgressPath, s.withOffer(s.serveProgress))
}

func (s *Shipper) currentOffers() []*offer {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.offers)
}

func (s *Shipper) serveOfferList(w http.ResponseWriter, r *http.Request) {
	offers := s.currentOffers()
	if s.stopping.Err() != nil { // The offers are leaving the list, but return with the next start.
		http.Error(w, "the node is stopping", http.StatusServiceUnavailable)
		return
	}
	var infos []protocol.Offer
	for _, o := range offers {
		d, ok := o.deliveries[r.FormValue("endpoint")]
		if ok && d.progress.Load().From < o.meta.MaxTime {
			infos = append(infos, protocol.Offer{OfferTerms: o.OfferTerms, OfferProgress: *d.progress.Load(), Name: filepath.Base(o.dir), MaxTime: o.meta.MaxTime, Series: o.meta.Stats.NumSeries})
		}
	}
	_ = json.NewEncoder(w).Encode(infos) // The leader retries if the response is incomplete.
}

// withOffer returns a handler that calls serve with the offer and the endpoint ID of a request.
func (s *Shipper) withOffer(serve func(http.ResponseWriter, *http.Request, *offer, string) error) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		name, id := r.URL.Query().Get("offer"), r.URL.Query().Get("endpoint")
		offers := s.currentOffers()
		n := slices.IndexFunc(offers, func(o *offer) bool { return filepath.Base(o.dir) == name && o.deliveries[id] != nil })
		if n < 0 {
			http.Error(w, "the node no longer has the samples", http.StatusGone)
			return
		}
		if err := serve(w, r, offers[n], id); err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
		}
	}
}

func (s *Shipper) serveSamples(w http.ResponseWriter, r *http.Request, o *offer, _ string) error {
	mint, minErr := strconv.ParseInt(r.FormValue("mint"), 10, 64)
	maxt, maxErr := strconv.ParseInt(r.FormValue("maxt"), 10, 64)
	skip, skipErr := strconv.Atoi(r.FormValue("skip"))
	block, blockErr := o.block.open(o.dir)
	if err := errors.Join(minErr, maxErr, skipErr, blockErr); err != nil {
		return err
	}
	page, err := readPage(r.Context(), blockPage{block, skip}, mint, maxt)
	if err == nil {
		_, _ = w.Write(page) // The leader retries if the response is incomplete.
	}
	return err
}

func readPage(ctx context.Context, page blockPage, mint, maxt int64) ([]byte, error) {
	querier, err := blockfile.NewChunkQuerier(page, mint, maxt)
	if err != nil {
		return nil, err
	}
	defer querier.Close()
	var out bytes.Buffer
	series := querier.Select(ctx, true, nil, allSeries)
	_, err = remote.StreamChunkedReadResponses(remote.NewChunkedWriter(&out, noFlush{}), 0, series, nil, maxMessageBytes, &sync.Pool{})
	return out.Bytes(), err
}

// blockPage limits a sorted selection to pageSeries series, without decoding the skipped ones.
type blockPage struct {
	tsdb.BlockReader
	skip int
}

func (p blockPage) Index() (tsdb.IndexReader, error) {
	reader, err := p.BlockReader.Index()
	return pageIndex{reader, p.skip}, err
}

type pageIndex struct {
	tsdb.IndexReader
	skip int
}

func (p pageIndex) SortedPostings(all index.Postings) index.Postings {
	all = p.IndexReader.SortedPostings(all)
	var page []promstorage.SeriesRef
	for n := 0; len(page) < pageSeries && all.Next(); n++ {
		if n >= p.skip {
			page = append(page, all.At())
		}
	}
	if err := all.Err(); err != nil {
		return index.ErrPostings(err)
	}
	return index.NewListPostings(page)
}

type noFlush struct{}

func (noFlush) Flush() {}

func (s *Shipper) serveProgress(w http.ResponseWriter, r *http.Request, o *offer, id string) error {
	var p protocol.OfferProgress
	if err := json.NewDecoder(http.MaxBytesReader(w, r.Body, maxMessageBytes)).Decode(&p); err != nil {
		return err
	}
	if p.From >= o.deliveries[id].progress.Load().From { // It may come from a former leader.
		s.setProgress(o, id, p)
	}
	return nil
}

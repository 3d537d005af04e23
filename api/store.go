// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api

import (
	"context"
	"errors"
	"math"
	"net/http"
	"slices"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	promgate "github.com/prometheus/prometheus/util/gate"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/deucaliondb/deucalion/api/storepb"
	"github.com/deucaliondb/deucalion/internal/query/admission"
	"github.com/deucaliondb/deucalion/internal/query/syntax"
	"github.com/deucaliondb/deucalion/storage/view"
)

// storeServer is the Store API of Thanos: Thanos Query reads from this cluster without a sidecar. Its clients see the series with the
// external labels. Rules, targets, metadata and exemplars are services of their own, which it does not have.
type storeServer struct {
	storepb.UnimplementedStoreServer
	storepb.UnimplementedInfoServer
	*API
	places *promgate.Gate // bounds the reads at once
}

// fresh returns when the state may be read, as for /api/v1.
func (s *storeServer) fresh(ctx context.Context) error {
	err := s.check()
	if err == nil {
		err = s.await(ctx, s.cfg.Reads.Level, 0)
	}
	if err != nil {
		return status.Error(codes.Unavailable, err.Error())
	}
	return nil
}

// enter lets a read pass, and returns its context and what ends it.
func (s *storeServer) enter(ctx context.Context, method string, ms []*labels.Matcher) (_ context.Context, leave func(), err error) {
	if err := s.fresh(ctx); err != nil {
		return nil, nil, err
	}
	if err := s.places.Start(ctx); err != nil {
		return nil, nil, status.FromContextError(err).Err()
	}
	ctx, read := s.cfg.Budget.Begin(ctx, "/thanos.Store/"+method, (&parser.VectorSelector{LabelMatchers: ms}).String())
	leave = func() { read.End(); s.places.Done() }
	if why := read.Refusal(); why != nil {
		leave()
		return nil, nil, refused(why)
	}
	return ctx, leave, nil
}

// refused gives the reason for which a read was ended the code that says whether another node would fare better.
func refused(err error) error {
	var why *admission.Error
	switch {
	case !errors.As(err, &why):
		return err
	case why.Status() == http.StatusServiceUnavailable:
		return status.Error(codes.Unavailable, why.Error())
	}
	return status.Error(codes.ResourceExhausted, why.Error())
}

// storeMatchers returns what is left for the storage when series have the external labels, whatever they had before: so Thanos sees them, here and in
// the object storage. any is false if no series can match.
func storeMatchers(ms []*labels.Matcher, external labels.Labels) (stored []*labels.Matcher, any bool) {
	for _, m := range ms {
		switch v := external.Get(m.Name); {
		case v == "":
			stored = append(stored, m)
		case !m.Matches(v):
			return nil, false
		}
	}
	if len(stored) == 0 {
		stored = append(stored, labels.MustNewMatcher(labels.MatchRegexp, model.MetricNameLabel, ".+"))
	}
	return stored, true
}

// Info tells what this server has. Thanos leaves out a server that answers with an error.
func (s *storeServer) Info(ctx context.Context, _ *storepb.InfoRequest) (*storepb.InfoResponse, error) {
	if err := s.fresh(ctx); err != nil {
		return nil, err
	}
	oldest := s.cfg.Oldest()
	set := &storepb.LabelSet{Labels: pbLabels(s.externalLabels())}
	return &storepb.InfoResponse{
		ComponentType: "sidecar", LabelSets: []*storepb.LabelSet{set},
		Store: &storepb.StoreInfo{
			MinTime: oldest, MaxTime: math.MaxInt64, SupportsWithoutReplicaLabels: true,
			TsdbInfos: []*storepb.TSDBInfo{{Labels: set, MinTime: oldest, MaxTime: math.MaxInt64}},
		},
	}, nil
}

func pbLabels(ls labels.Labels) (out []*storepb.Label) {
	ls.Range(func(l labels.Label) { out = append(out, &storepb.Label{Name: l.Name, Value: l.Value}) })
	return out
}

func matchersOf(in []*storepb.LabelMatcher) (out []*labels.Matcher, err error) {
	for _, m := range in {
		if err := syntax.CheckRegexp(m.GetValue()); err != nil {
			return nil, status.Error(codes.InvalidArgument, err.Error())
		}
		matcher, err := labels.NewMatcher(labels.MatchType(m.GetType()), m.GetName(), m.GetValue()) // the numbers are the same
		if err != nil {
			return nil, status.Error(codes.InvalidArgument, err.Error())
		}
		out = append(out, matcher)
	}
	if len(out) == 0 {
		out = append(out, labels.MustNewMatcher(labels.MatchRegexp, model.MetricNameLabel, ".+"))
	}
	return out, nil
}

// shownSeries is a series with the labels that the client sees.
type shownSeries struct {
	labels labels.Labels
	storage.ChunkSeries
}

// Series sends the series that match, in the order of their labels as the client wants them.
func (s *storeServer) Series(r *storepb.SeriesRequest, out grpc.ServerStreamingServer[storepb.SeriesResponse]) (err error) {
	ms, err := matchersOf(r.GetMatchers())
	if err != nil {
		return err
	}
	ctx, leave, err := s.enter(out.Context(), "Series", ms)
	if err != nil {
		return err
	}
	defer leave()
	external := s.externalLabels()
	stored, any := storeMatchers(ms, external)
	if !any {
		return nil
	}
	q, err := s.cfg.Budget.Charge(s.cfg.Exact, admission.Stored).ChunkQuerier(r.GetMinTime(), r.GetMaxTime())
	if err != nil {
		return err
	}
	q = view.CommonChunks(q, func(context.Context) bool { return true })
	defer func() { err = errors.Join(err, q.Close()) }()
	var all []shownSeries
	set := q.Select(ctx, true, &storage.SelectHints{Start: r.GetMinTime(), End: r.GetMaxTime(), Limit: int(r.GetLimit())}, stored...)
	for set.Next() {
		b := labels.NewBuilder(set.At().Labels())
		external.Range(func(l labels.Label) { b.Set(l.Name, l.Value) })
		all = append(all, shownSeries{b.Del(r.GetWithoutReplicaLabels()...).Labels(), set.At()})
	}
	if err := set.Err(); err != nil {
		return refused(err)
	}
	slices.SortStableFunc(all, func(a, b shownSeries) int { return labels.Compare(a.labels, b.labels) }) // external labels change the order
	for _, x := range all {
		series := &storepb.Series{Labels: pbLabels(x.labels)}
		if !r.GetSkipChunks() {
			if series.Chunks, err = chunksOf(x); err != nil {
				return err
			}
		}
		if err := out.Send(&storepb.SeriesResponse{Series: series}); err != nil {
			return err
		}
	}
	return nil
}

func chunksOf(s storage.ChunkSeries) (out []*storepb.AggrChunk, err error) {
	encodings := map[chunkenc.Encoding]storepb.Chunk_Encoding{
		chunkenc.EncXOR: storepb.Chunk_XOR, chunkenc.EncHistogram: storepb.Chunk_HISTOGRAM, chunkenc.EncFloatHistogram: storepb.Chunk_FLOAT_HISTOGRAM,
	}
	it := s.Iterator(nil)
	for it.Next() {
		c := it.At()
		kind, known := encodings[c.Chunk.Encoding()]
		if !known {
			return nil, status.Errorf(codes.Unimplemented, "series %s has chunks in the encoding %s, which this API has no name for", s.Labels(), c.Chunk.Encoding())
		}
		out = append(out, &storepb.AggrChunk{
			MinTime: c.MinTime, MaxTime: c.MaxTime, Raw: &storepb.Chunk{Type: kind, Data: c.Chunk.Bytes()},
		})
	}
	return out, it.Err()
}

// LabelNames are those of the series that match, and the external ones.
func (s *storeServer) LabelNames(ctx context.Context, r *storepb.LabelNamesRequest) (*storepb.LabelNamesResponse, error) {
	names, err := s.labels(ctx, "LabelNames", r.GetStart(), r.GetEnd(), r.GetMatchers(), func(ctx context.Context, q storage.ChunkQuerier, ms []*labels.Matcher) ([]string, error) {
		names, _, err := q.LabelNames(ctx, nil, ms...)
		if len(names) > 0 {
			s.externalLabels().Range(func(l labels.Label) { names = append(names, l.Name) })
		}
		return names, err
	})
	names = slices.DeleteFunc(names, func(name string) bool { return slices.Contains(r.GetWithoutReplicaLabels(), name) })
	return &storepb.LabelNamesResponse{Names: limited(names, r.GetLimit())}, err
}

// LabelValues are those of one label.
func (s *storeServer) LabelValues(ctx context.Context, r *storepb.LabelValuesRequest) (*storepb.LabelValuesResponse, error) {
	if slices.Contains(r.GetWithoutReplicaLabels(), r.GetLabel()) {
		return &storepb.LabelValuesResponse{}, nil
	}
	values, err := s.labels(ctx, "LabelValues", r.GetStart(), r.GetEnd(), r.GetMatchers(), func(ctx context.Context, q storage.ChunkQuerier, ms []*labels.Matcher) ([]string, error) {
		v := s.externalLabels().Get(r.GetLabel())
		if v == "" {
			values, _, err := q.LabelValues(ctx, r.GetLabel(), nil, ms...)
			return values, err
		}
		names, _, err := q.LabelNames(ctx, &storage.LabelHints{Limit: 1}, ms...)
		if len(names) == 0 { // nobody has the label
			return nil, err
		}
		return []string{v}, err
	})
	return &storepb.LabelValuesResponse{Values: limited(values, r.GetLimit())}, err
}

// labels returns what get finds, sorted. The matchers that get gets are for series without the external labels.
func (s *storeServer) labels(ctx context.Context, method string, mint, maxt int64, matchers []*storepb.LabelMatcher, get func(context.Context, storage.ChunkQuerier, []*labels.Matcher) ([]string, error)) ([]string, error) {
	ms, err := matchersOf(matchers)
	if err != nil {
		return nil, err
	}
	ctx, leave, err := s.enter(ctx, method, ms)
	if err != nil {
		return nil, err
	}
	defer leave()
	q, err := s.cfg.Budget.Charge(s.cfg.FSM, admission.Stored).ChunkQuerier(mint, maxt)
	if err != nil {
		return nil, err
	}
	var out []string
	if stored, any := storeMatchers(ms, s.externalLabels()); any {
		out, err = get(ctx, q, stored)
	}
	slices.Sort(out)
	return slices.Compact(out), errors.Join(refused(err), q.Close())
}

func limited(all []string, limit int64) []string {
	if limit > 0 && int64(len(all)) > limit {
		return all[:limit]
	}
	return all
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package thanos

import (
	"cmp"
	"context"
	"errors"
	"math"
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
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/deucaliondb/deucalion/api/httpapi"
	"github.com/deucaliondb/deucalion/api/storepb"
	"github.com/deucaliondb/deucalion/internal/cpu"
	"github.com/deucaliondb/deucalion/query/syntax"
	"github.com/deucaliondb/deucalion/storage/gaps"
	"github.com/deucaliondb/deucalion/storage/querier"
	"github.com/deucaliondb/deucalion/storage/querystats"
	"github.com/deucaliondb/deucalion/storage/readbudget"
	"github.com/deucaliondb/deucalion/storage/seriesutil"
)

// storeServer implements the Thanos Store API, so that Thanos Query can read from the cluster
// without a sidecar. Series are returned with the external labels.
type storeServer struct {
	storepb.UnimplementedStoreServer
	storepb.UnimplementedInfoServer
	reader
	slots *promgate.Gate // limits concurrent reads
}

// beginRead admits a read. It returns the read's context and a function to call when the read has
// finished, which replaces the error of a canceled read.
func (s *storeServer) beginRead(
	ctx context.Context, method string, mint, maxt int64, ms []*labels.Matcher,
) (_ context.Context, done func(*error), err error) {
	if err := s.awaitReadable(ctx, s.cfg.Gate.DefaultLevel(), 0); err != nil {
		return nil, nil, err
	}
	kind, text := "/thanos.Store/"+method, (&parser.VectorSelector{LabelMatchers: ms}).String()
	ctx, read := s.cfg.Budget.Begin(ctx, kind, text)
	if rejection := read.Refusal(); rejection != nil {
		read.End()
		return nil, nil, admissionStatus(rejection)
	}
	ctx, recorded := s.recordCall(ctx, kind, text, querystats.Range{Start: mint, End: maxt}, read)
	end := func(err *error) {
		recorded.End()
		read.End()
		if recorded.Canceled() {
			*err = admissionStatus(readbudget.ErrCanceled)
		}
	}
	recorded.SetQueued(true)
	dequeue := read.QueueBehind(storepb.Store_Series_FullMethodName)
	err = s.slots.Start(ctx)
	dequeue()
	if err != nil {
		err = cmp.Or(admissionStatus(read.Err()), status.FromContextError(err).Err())
		end(&err)
		return nil, nil, err
	}
	recorded.SetQueued(false)
	ctx, task := s.cfg.Scheduler.Schedule(ctx, read)
	return ctx, func(err *error) { task.End(); end(err); s.slots.Done() }, nil
}

// Info returns the external labels, the time range and the APIs of this store. Thanos Query
// excludes a store for which Info fails.
func (s *storeServer) Info(ctx context.Context, _ *storepb.InfoRequest) (*storepb.InfoResponse, error) {
	if err := s.awaitReadable(ctx, s.cfg.Gate.DefaultLevel(), 0); err != nil {
		return nil, err
	}
	oldest := s.cfg.Oldest()
	set := &storepb.LabelSet{Labels: pbLabels(s.cfg.ExternalLabels())}
	return &storepb.InfoResponse{
		ComponentType: "sidecar", LabelSets: []*storepb.LabelSet{set},
		Store: &storepb.StoreInfo{
			MinTime: oldest, MaxTime: math.MaxInt64, SupportsWithoutReplicaLabels: true,
			// Only distributed mode reads this range. It omits a cluster that begins later than another
			// one from the first steps of a query, so all clusters claim the lowest time.
			TsdbInfos: []*storepb.TSDBInfo{{Labels: set, MinTime: math.MinInt64, MaxTime: math.MaxInt64}},
		},
		Query: &storepb.QueryInfo{},
		Rules: &emptypb.Empty{}, Targets: &emptypb.Empty{}, Metadata: &emptypb.Empty{}, Exemplars: &emptypb.Empty{},
	}, nil
}

func pbLabels(ls labels.Labels) (out []*storepb.Label) {
	ls.Range(func(l labels.Label) { out = append(out, &storepb.Label{Name: l.Name, Value: l.Value}) })
	return out
}

func parseStoreMatchers(in []*storepb.LabelMatcher) (out []*labels.Matcher, err error) {
	var limits syntax.Matchers
	for _, m := range in {
		typ := labels.MatchType(m.GetType()) // The enum values are equal.
		if err := limits.Add(typ, m.GetValue()); err != nil {
			return nil, status.Error(codes.InvalidArgument, err.Error())
		}
		matcher, err := labels.NewMatcher(typ, m.GetName(), m.GetValue())
		if err != nil {
			return nil, status.Error(codes.InvalidArgument, err.Error())
		}
		out = append(out, matcher)
	}
	return out, nil
}

// relabeledSeries is a series with the labels that are sent to the client.
type relabeledSeries struct {
	labels labels.Labels
	storage.ChunkSeries
}

// Series streams the matching series, sorted by their labels after adding the external labels and
// removing the requested replica labels.
func (s *storeServer) Series(r *storepb.SeriesRequest, out grpc.ServerStreamingServer[storepb.SeriesResponse]) (err error) {
	ms, err := parseStoreMatchers(r.GetMatchers())
	if err != nil {
		return err
	}
	ctx, done, err := s.beginRead(out.Context(), "Series", r.GetMinTime(), r.GetMaxTime(), ms)
	if err != nil {
		return err
	}
	defer done(&err)
	external := s.cfg.ExternalLabels()
	stored, canMatch := storedMatchers(ms, external)
	if !canMatch {
		return nil
	}
	if len(stored) == 0 {
		stored = append(stored, labels.MustNewMatcher(labels.MatchRegexp, model.MetricNameLabel, ".+"))
	}
	hints := &storage.SelectHints{Start: r.GetMinTime(), End: r.GetMaxTime(), Limit: int(r.GetLimit())}
	if r.GetSkipChunks() {
		ctx, hints.Func = seriesutil.WithFlags(ctx, seriesutil.LabelsOnly), "series"
	}
	q, warnings, err := s.open(r.GetMinTime(), r.GetMaxTime())
	if err != nil {
		return err
	}
	q = querier.CompatibleChunks(q, func(context.Context) bool { return true })
	defer func() { err = errors.Join(err, q.Close()) }()
	if s.cfg.Gate.OutageWarning() != "" {
		if err := s.cfg.Gate.FindMissed(ctx, stored, hints.End); err != nil {
			warnings = append(warnings, err.Error())
		}
	}
	var all []relabeledSeries
	s.cfg.Usage.RecordSelect(hints.Start, hints, stored)
	set := q.Select(ctx, true, hints, stored...)
	for set.Next() {
		b := labels.NewBuilder(set.At().Labels())
		external.Range(func(l labels.Label) { b.Set(l.Name, l.Value) })
		all = append(all, relabeledSeries{b.Del(r.GetWithoutReplicaLabels()...).Labels(), set.At()})
	}
	if err := set.Err(); err != nil {
		return admissionStatus(err)
	}
	// Adding and removing labels changes the order.
	slices.SortStableFunc(all, func(a, b relabeledSeries) int { return labels.Compare(a.labels, b.labels) })
	cpu.TaskFromContext(ctx).Release() // The client may be slow.
	out, stop := newReadStream(ctx, out)
	defer stop()
	for _, warning := range warnings {
		if err := out.Send(&storepb.SeriesResponse{Warning: warning}); err != nil {
			return err
		}
	}
	for _, x := range all {
		if ctx.Err() != nil {
			return admissionStatus(context.Cause(ctx))
		}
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

// open returns a querier for a closed range, and the warnings about its gaps. Thanos Query turns
// those into errors unless it allows partial responses.
func (s *storeServer) open(mint, maxt int64) (_ storage.ChunkQuerier, warnings []string, _ error) {
	source := s.cfg.Budget.Charge(s.cfg.Exact, readbudget.StoreAPIFootprint)
	q, found, err := gaps.Open(s.cfg.Gaps, gaps.ForPrograms, mint, maxt, source.ChunkQuerier)
	return q, gaps.Texts(found), err
}

func chunksOf(s storage.ChunkSeries) (out []*storepb.AggrChunk, err error) {
	encodings := map[chunkenc.Encoding]storepb.Chunk_Encoding{
		chunkenc.EncXOR:            storepb.Chunk_XOR,
		chunkenc.EncHistogram:      storepb.Chunk_HISTOGRAM,
		chunkenc.EncFloatHistogram: storepb.Chunk_FLOAT_HISTOGRAM,
	}
	it := s.Iterator(nil)
	for it.Next() {
		c := it.At()
		kind, known := encodings[c.Chunk.Encoding()]
		if !known {
			return nil, status.Errorf(codes.Unimplemented, "series %s has chunks with encoding %s, which the Store API does not support",
				s.Labels(), c.Chunk.Encoding())
		}
		out = append(out, &storepb.AggrChunk{
			MinTime: c.MinTime, MaxTime: c.MaxTime, Raw: &storepb.Chunk{Type: kind, Data: c.Chunk.Bytes()},
		})
	}
	return out, it.Err()
}

// LabelNames returns the label names of the matching series, including the external labels.
func (s *storeServer) LabelNames(ctx context.Context, r *storepb.LabelNamesRequest) (*storepb.LabelNamesResponse, error) {
	names, warnings, err := s.labels(ctx, "LabelNames", r.GetStart(), r.GetEnd(), r.GetMatchers(),
		func(ctx context.Context, q storage.ChunkQuerier, ms []*labels.Matcher) ([]string, error) {
			s.cfg.Usage.RecordLookup(ms)
			hints := &storage.LabelHints{}
			if r.GetLimit() > 0 { // The replica labels are removed afterwards.
				hints.Limit = int(r.GetLimit()) + len(r.GetWithoutReplicaLabels())
			}
			names, _, err := q.LabelNames(ctx, hints, ms...)
			if len(names) > 0 {
				s.cfg.ExternalLabels().Range(func(l labels.Label) { names = append(names, l.Name) })
			}
			return names, err
		})
	names = slices.DeleteFunc(names, func(name string) bool { return slices.Contains(r.GetWithoutReplicaLabels(), name) })
	return &storepb.LabelNamesResponse{Names: applyLimit(names, r.GetLimit()), Warnings: warnings}, err
}

// LabelValues returns the values of a label in the matching series.
func (s *storeServer) LabelValues(ctx context.Context, r *storepb.LabelValuesRequest) (*storepb.LabelValuesResponse, error) {
	if slices.Contains(r.GetWithoutReplicaLabels(), r.GetLabel()) {
		return &storepb.LabelValuesResponse{}, nil
	}
	values, warnings, err := s.labels(ctx, "LabelValues", r.GetStart(), r.GetEnd(), r.GetMatchers(),
		func(ctx context.Context, q storage.ChunkQuerier, ms []*labels.Matcher) ([]string, error) {
			if r.GetLabel() != model.MetricNameLabel {
				s.cfg.Usage.RecordLookup(ms)
			}
			v := s.cfg.ExternalLabels().Get(r.GetLabel())
			if v == "" {
				values, _, err := q.LabelValues(ctx, r.GetLabel(), &storage.LabelHints{Limit: int(r.GetLimit())}, ms...)
				return values, err
			}
			names, _, err := q.LabelNames(ctx, &storage.LabelHints{Limit: 1}, ms...)
			if len(names) == 0 { // No series matches.
				return nil, err
			}
			return []string{v}, err
		})
	return &storepb.LabelValuesResponse{Values: applyLimit(values, r.GetLimit()), Warnings: warnings}, err
}

// labels runs a label query and returns its result sorted and deduplicated. get receives the
// matchers that remain after those on external labels have been evaluated.
func (s *storeServer) labels(
	ctx context.Context, method string, mint, maxt int64, matchers []*storepb.LabelMatcher,
	get func(context.Context, storage.ChunkQuerier, []*labels.Matcher) ([]string, error),
) (result, warnings []string, err error) {
	ms, err := parseStoreMatchers(matchers)
	if err != nil {
		return nil, nil, err
	}
	ctx, done, err := s.beginRead(ctx, method, mint, maxt, ms)
	if err != nil {
		return nil, nil, err
	}
	defer done(&err)
	stored, canMatch := storedMatchers(ms, s.cfg.ExternalLabels())
	if !canMatch {
		return nil, nil, nil
	}
	q, warnings, err := s.open(httpapi.LabelStart(mint, s.cfg.LookbackDelta), maxt)
	if err != nil {
		return nil, nil, err
	}
	result, err = get(ctx, q, stored)
	slices.Sort(result)
	return slices.Compact(result), warnings, errors.Join(admissionStatus(err), q.Close())
}

func applyLimit(all []string, limit int64) []string {
	if limit > 0 && int64(len(all)) > limit {
		return all[:limit]
	}
	return all
}

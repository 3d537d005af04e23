// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"math"
	"net/http"
	"strings"

	"github.com/klauspost/compress/snappy"
	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/storage/remote"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/deucaliondb/deucalion/query"
	"github.com/deucaliondb/deucalion/storage/querier"
	"github.com/deucaliondb/deucalion/storage/querylimit"
	"github.com/deucaliondb/deucalion/storage/querystats"
	"github.com/deucaliondb/deucalion/storage/seriesutil"
)

// RemoteReadLimits holds the values of Prometheus's storage.remote.read-* flags. For Samples and
// Concurrency, 0 means no limit.
type RemoteReadLimits struct {
	Samples, Concurrency, BytesInFrame int
}

// newRemoteRead returns the handler for /api/v1/read.
func (a *API) newRemoteRead() http.HandlerFunc {
	limits := a.cfg.RemoteRead
	exact := a.cfg.Usage.Queryable(a.cfg.Exact)
	source := compatibleChunks{externalLabelsQueryable{struct {
		storage.Queryable
		storage.ChunkQueryable // not metered, because chunks are streamed
	}{a.cfg.Budget.Charge(exact, querylimit.RemoteReadFootprint), exact}, a.externalLabels, true}}
	handler := remote.NewReadHandler(a.logger.With("component", "remote read"), a.cfg.Registerer, source, a.remoteReadConfig,
		// The handler's gate would admit nothing with a limit of 0.
		limits.Samples, cmp.Or(limits.Concurrency, math.MaxInt32), limits.BytesInFrame)
	return func(w http.ResponseWriter, r *http.Request) {
		// Read the body here. Prometheus's handler takes a concurrency slot before it reads the
		// body, so slow clients could occupy all slots.
		body, err := io.ReadAll(r.Body)
		if err != nil {
			respondPlainError(w, bodyError(err))
			return
		}
		if err := checkReadSize(body); err != nil {
			respondPlainError(w, tooLarge(err))
			return
		}
		r.Body = io.NopCloser(bytes.NewReader(body))
		selectors, err := remoteReadSelectors(r)
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		r.Body = io.NopCloser(bytes.NewReader(body))
		ctx := seriesutil.WithFlags(r.Context(), seriesutil.StoredChunks)
		r = r.WithContext(context.WithValue(ctx, xorOnlyKey{}, !supportsStartTimestamps(r.UserAgent())))
		a.withAdmission("/api/v1/read", func(*http.Request) string { return selectors }, batchFrames(showQueued(handler)))(w, r)
	}
}

// showQueued lists a read as waiting until Prometheus's handler reads the body, which it does as
// soon as it has a slot.
func showQueued(next http.Handler) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		query := querystats.FromContext(r.Context())
		query.SetQueued(true)
		r.Body = queuedBody{r.Body, query}
		next.ServeHTTP(w, r)
	}
}

type queuedBody struct {
	io.ReadCloser
	query *querystats.Query
}

func (b queuedBody) Read(p []byte) (int, error) {
	b.query.SetQueued(false)
	return b.ReadCloser.Read(p)
}

// batchFrames buffers the response of next. Prometheus's handler flushes after each series, and those
// system calls cost more than reading the chunks.
func batchFrames(next http.Handler) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		buffer := bufio.NewWriterSize(w, 32<<10)
		next.ServeHTTP(frameWriter{w, buffer}, r)
		_ = buffer.Flush() // It fails only if the client is gone.
	}
}

type frameWriter struct {
	http.ResponseWriter
	buffer *bufio.Writer
}

var _ http.Flusher = frameWriter{}

func (w frameWriter) Write(b []byte) (int, error) { return w.buffer.Write(b) }

func (frameWriter) Flush() {}

// compatibleChunks returns XOR-compatible chunks to clients that cannot decode newer encodings.
type compatibleChunks struct{ externalLabelsQueryable }

type xorOnlyKey struct{} // context key; true if the client needs XOR-compatible chunks

func (v compatibleChunks) ChunkQuerier(mint, maxt int64) (storage.ChunkQuerier, error) {
	q, err := v.externalLabelsQueryable.ChunkQuerier(mint, maxt)
	if err != nil {
		return nil, err
	}
	return querier.CompatibleChunks(q, func(ctx context.Context) bool { return ctx.Value(xorOnlyKey{}) == true }), nil
}

// supportsStartTimestamps reports whether the client can decode chunks with start timestamps. This
// is true for Prometheus 3.14 and later, and for Deucalion, which identifies itself as Prometheus
// version 0.
func supportsStartTimestamps(userAgent string) bool {
	var major, minor int
	_, err := fmt.Sscanf(userAgent, "Prometheus/%d.%d", &major, &minor)
	return err == nil && (major == 0 || major > 3 || major == 3 && minor >= 14)
}

// remoteReadSelectors returns the selectors of a remote read request as text. It rejects regular
// expressions that would need too much memory to compile, because remote read bypasses the PromQL
// parser, which checks this for queries.
func remoteReadSelectors(r *http.Request) (string, error) {
	request, err := remote.DecodeReadRequest(r)
	if err != nil {
		return "", nil // Prometheus's handler reports the error.
	}
	var all []string
	var limits query.Matchers
	for _, q := range request.Queries {
		for _, m := range q.Matchers {
			// The enum values equal those of labels.MatchType.
			if err := limits.Add(labels.MatchType(m.Type), m.Value); err != nil {
				return "", err
			}
		}
		if ms, err := remote.FromLabelMatchers(q.Matchers); err == nil {
			all = append(all, (&parser.VectorSelector{LabelMatchers: ms}).String())
		}
	}
	return strings.Join(all, " "), nil
}

// remoteReadConfig returns the configuration without external labels. Prometheus's handler supports
// only equality matchers on them, so externalLabelsQueryable handles them instead.
func (a *API) remoteReadConfig() config.Config {
	conf := a.cfg.PrometheusConfig()
	conf.GlobalConfig.ExternalLabels = labels.EmptyLabels()
	return conf
}

// checkReadSize returns an error if a remote read request is too large to decode. A megabyte can
// hold millions of empty matchers. Prometheus's handler reports malformed requests.
func checkReadSize(compressed []byte) error {
	size, err := snappy.DecodedLen(compressed)
	if err != nil || size > largeBody {
		return nil // Prometheus's handler rejects it without decoding it.
	}
	var cost query.ParseCost
	cost.AddBytes(size)
	if err := cost.Check(); err != nil {
		return err
	}
	message, _ := snappy.Decode(nil, compressed)
	const nesting = 2 // A request has queries, which have matchers.
	addFields(&cost, message, nesting)
	return cost.Check()
}

// addFields adds each field of a protobuf message to cost, and those of nesting further levels.
func addFields(cost *query.ParseCost, message []byte, nesting int) {
	for {
		_, typ, length := protowire.ConsumeField(message)
		if length < 0 {
			return
		}
		var content []byte
		if typ == protowire.BytesType {
			_, _, tagLength := protowire.ConsumeTag(message)
			content, _ = protowire.ConsumeBytes(message[tagLength:])
		}
		if nesting > 0 {
			addFields(cost, content, nesting-1)
			content = nil
		}
		cost.AddToken(string(content))
		message = message[length:]
	}
}

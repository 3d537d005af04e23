// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"math"
	"net/http"
	"strings"

	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/storage/remote"

	"github.com/deucaliondb/deucalion/api/remotewrite"
	"github.com/deucaliondb/deucalion/internal/query/admission"
	"github.com/deucaliondb/deucalion/internal/query/syntax"
	"github.com/deucaliondb/deucalion/storage/view"
)

// writeRoutes adds the receivers of samples.
func (a *API) writeRoutes(handle func(methods, path string, h http.HandlerFunc)) error {
	write := remotewrite.New(remotewrite.Config{
		Options:       a.cfg.Write,
		FSM:           a.cfg.FSM,
		Proposer:      a.cfg.Cluster,
		Newest:        a.cfg.Cluster.Newest,
		NodeID:        a.id,
		Translation:   func() config.OTLPConfig { return a.cfg.PrometheusConfig().OTLPConfig },
		LookbackDelta: a.cfg.LookbackDelta,
		Logger:        a.logger.With("component", "remote write"),
		Registerer:    a.cfg.Registerer,
	})
	handle("POST", "/write", a.whenReady(write.ServeHTTP))
	if !a.cfg.Write.EnableOTLP { // Prometheus's handler says how to enable it
		return nil
	}
	otlp, err := write.OTLP()
	if err != nil {
		return err
	}
	handle("POST", "/otlp/v1/metrics", a.whenReady(otlp.ServeHTTP))
	return nil
}

const maxReadBody = 32 << 20 // bytes of a remote read request

// RemoteReadLimits are the storage.remote.read-* flags of Prometheus. 0 means no limit, but for BytesInFrame.
type RemoteReadLimits struct {
	Samples, Concurrency, BytesInFrame int
}

// newRemoteRead makes the handler of /api/v1/read.
func (a *API) newRemoteRead() http.HandlerFunc {
	limits := a.cfg.RemoteRead
	exact := a.cfg.Exact
	source := byReader{labelsView{struct {
		storage.Queryable
		storage.ChunkQueryable // chunks are sent one after the other
	}{a.cfg.Budget.Charge(exact, admission.Sampled), exact}, a.externalLabels, true}}
	handler := remote.NewReadHandler(a.logger.With("component", "remote read"), a.cfg.Registerer, source, a.remoteReadConfig,
		limits.Samples, cmp.Or(limits.Concurrency, math.MaxInt32), limits.BytesInFrame) // its gate lets nobody in when it is 0
	return func(w http.ResponseWriter, r *http.Request) {
		// The handler takes one of a few places before it reads the body, and clients that send half a request would keep them all.
		body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxReadBody))
		if err != nil {
			http.Error(w, err.Error(), bodyErrorCode(err))
			return
		}
		r.Body = io.NopCloser(bytes.NewReader(body))
		selectors, err := selectorsRead(r)
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		r.Body = io.NopCloser(bytes.NewReader(body))
		r = r.WithContext(context.WithValue(r.Context(), commonKey{}, !readsStarts(r.UserAgent())))
		a.counted("/api/v1/read", func(*http.Request) string { return selectors }, handler.ServeHTTP)(w, r)
	}
}

// byReader gives readers the chunks that they know.
type byReader struct{ labelsView }

type commonKey struct{} // in the context of a reader that knows only common chunks

func (v byReader) ChunkQuerier(mint, maxt int64) (storage.ChunkQuerier, error) {
	q, err := v.labelsView.ChunkQuerier(mint, maxt)
	if err != nil {
		return nil, err
	}
	return view.CommonChunks(q, func(ctx context.Context) bool { return ctx.Value(commonKey{}) == true }), nil
}

// readsStarts tells whether a reader knows chunks with start timestamps: a Prometheus from 3.14 on, or one of version 0, which is how
// Deucalion calls itself there.
func readsStarts(userAgent string) bool {
	var major, minor int
	_, err := fmt.Sscanf(userAgent, "Prometheus/%d.%d", &major, &minor)
	return err == nil && (major == 0 || major > 3 || major == 3 && minor >= 14)
}

// selectorsRead are those of a remote read. It refuses a regular expression that takes too much memory to compile: it does not pass the
// parser, as those of queries do.
func selectorsRead(r *http.Request) (string, error) {
	request, err := remote.DecodeReadRequest(r)
	if err != nil {
		return "", nil // the handler says what is wrong
	}
	var all []string
	for _, q := range request.Queries {
		for _, m := range q.Matchers {
			if err := syntax.CheckRegexp(m.Value); err != nil {
				return "", err
			}
		}
		if ms, err := remote.FromLabelMatchers(q.Matchers); err == nil {
			all = append(all, (&parser.VectorSelector{LabelMatchers: ms}).String())
		}
	}
	return strings.Join(all, " "), nil
}

// remoteReadConfig has no external labels: Prometheus's handler knows only matchers of equality on them, so labelsView
// does that work.
func (a *API) remoteReadConfig() config.Config {
	conf := a.cfg.PrometheusConfig()
	conf.GlobalConfig.ExternalLabels = labels.EmptyLabels()
	return conf
}

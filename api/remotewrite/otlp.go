// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remotewrite

import (
	"net/http"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/prometheus/storage/remote/otlptranslator/prometheusremotewrite"
	"go.opentelemetry.io/collector/pdata/pmetric"

	"github.com/deucaliondb/deucalion/fsm"
)

// otlpHandler serves /api/v1/otlp/v1/metrics.
type otlpHandler struct {
	*Handler
	deltaLocks          seriesLocks
	recentDeltas        recentDeltas
	warnings            *prometheus.CounterVec
	withoutMetadata     prometheus.Counter
	outOfOrderExemplars prometheus.Counter
}

// OTLP returns a handler for OTLP metrics over HTTP. As the OTLP specification requires, the
// response status is:
//
//   - 200 if all data points were committed, or 200 with partialSuccess if only some were.
//   - 400 if all data points were rejected or the request is malformed.
//   - 503 if the request is not known to be committed and should be retried.
//
// A histogram or summary data point is stored as several series, and counts as rejected if any of
// its samples is rejected. Exemplars are stored on a best-effort basis and are not counted.
func (h *Handler) OTLP() (http.Handler, error) {
	if r := h.cfg.Registerer; r != nil {
		r.MustRegister(h.otlp.warnings, h.otlp.withoutMetadata, h.otlp.outOfOrderExemplars)
	}
	return h.otlp, nil
}

// newOTLPHandler leaves the metrics unregistered, because a node with the OTLP receiver disabled
// only serves the requests of other nodes.
func newOTLPHandler(h *Handler) *otlpHandler {
	return &otlpHandler{
		Handler: h,
		warnings: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "prometheus_api_otlp_translation_warnings_total",
			Help: "The total number of warnings produced while translating OTLP metrics to the Prometheus model, by category.",
		}, []string{"category"}),
		withoutMetadata: counter(nil, "prometheus_api_otlp_appended_samples_without_metadata_total",
			"The total number of samples ingested from OTLP without corresponding metadata."),
		outOfOrderExemplars: counter(nil, "prometheus_api_otlp_out_of_order_exemplars_total",
			"The total number of received OTLP exemplars which were rejected because they were out of order."),
	}
}

// export is a decoded OTLP request.
type export struct {
	*request
	enc     *otlpEncoding
	metrics pmetric.Metrics
	points  int // number of data points that the client sent
	dropped droppedPoints
	details pointDetails
	// leaderOnly makes the commit of deltas fail with errNotLeader on any other node.
	leaderOnly bool
}

func (o *otlpHandler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	o.serve(w, r, func(e *export) error {
		if o.cfg.ConvertDelta && markDeltas(e.metrics, &e.dropped) {
			return o.storeOnLeader(w, r, e)
		}
		return o.store(w, r, e)
	})
}

// serve decodes a request and passes it to store, which either responds or returns an error.
func (o *otlpHandler) serve(w http.ResponseWriter, r *http.Request, store func(*export) error) {
	w.Header().Set(headerNode, o.cfg.NodeID)
	enc, err := otlpEncodingOf(r)
	if err != nil {
		o.fail(w, r, textResponder(false), http.StatusBadRequest, err)
		return
	}
	if o.refuseWithoutLeader(w, enc.respondError) {
		return
	}
	req := o.requests.Get().(*request)
	defer o.release(r.Context(), req)
	md, err := o.readOTLP(req, r, enc)
	if err != nil {
		o.fail(w, r, enc.respondError, http.StatusBadRequest, err)
		return
	}
	if err := store(&export{request: req, enc: enc, metrics: md, points: md.DataPointCount()}); err != nil {
		o.fail(w, r, enc.respondError, http.StatusServiceUnavailable, err)
	}
}

// store translates and commits e on this node. It responds unless it returns an error.
func (o *otlpHandler) store(w http.ResponseWriter, r *http.Request, e *export) error {
	if e.details == nil { // An earlier attempt may have extracted them.
		e.details = extractDetails(e.metrics)
	}
	t, batch, err := o.translate(r.Context(), e)
	if err != nil {
		return err
	}
	defer batch.Release()
	e.finishDecoding()
	if len(t.deltas) > 0 {
		batch = &deltaBatch{batch: batch, o: o, t: t, leaderOnly: e.leaderOnly}
	}
	outcome, err := o.commit(w, r, t.d, batch)
	if err != nil {
		return err
	}
	o.withoutMetadata.Add(float64(t.d.withoutMetadata))
	o.outOfOrderExemplars.Add(float64(outcome.RefusedExemplars))
	for _, s := range outcome.RefusedSamples {
		t.reject(s.Labels, s.T)
	}
	o.respond(w, e.enc, e.points, t, outcome)
	return nil
}

func (o *otlpHandler) respond(w http.ResponseWriter, enc *otlpEncoding, points int, t *translation, outcome fsm.Outcome) {
	if t.rejected == 0 && t.warning != "" {
		enc.partialSuccess(w, 0, t.warning) // OTLP defines this as a success with a warning.
		return
	}
	if t.rejected == 0 {
		enc.write(w, http.StatusOK, []byte(enc.empty), nil)
		return
	}
	text := t.d.rejected.message(outcome.Floats + outcome.Histograms)
	if t.rejected < points {
		enc.partialSuccess(w, t.rejected, text)
		return
	}
	enc.respondError(w, http.StatusBadRequest, text, outcome)
}

// settings returns the same translator settings that Prometheus's OTLP receiver uses.
func (o *otlpHandler) settings() prometheusremotewrite.Settings {
	c := o.cfg.Translation()
	return prometheusremotewrite.Settings{
		AddMetricSuffixes:                    c.TranslationStrategy.ShouldAddSuffixes(),
		AllowUTF8:                            !c.TranslationStrategy.ShouldEscape(),
		PromoteResourceAttributes:            prometheusremotewrite.NewPromoteResourceAttributes(c),
		KeepIdentifyingResourceAttributes:    c.KeepIdentifyingResourceAttributes,
		ConvertHistogramsToNHCB:              c.ConvertHistogramsToNHCB,
		PromoteScopeMetadata:                 c.PromoteScopeMetadata,
		LabelNameUnderscoreSanitization:      c.LabelNameUnderscoreSanitization,
		LabelNamePreserveMultipleUnderscores: c.LabelNamePreserveMultipleUnderscores,
		AllowDeltaTemporality:                o.cfg.NativeDelta,
		LookbackDelta:                        o.cfg.LookbackDelta,
		EnableTypeAndUnitLabels:              o.cfg.TypeAndUnitLabels,
	}
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remotewrite

import (
	"net/http"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"github.com/prometheus/prometheus/storage/remote/otlptranslator/prometheusremotewrite"
	"go.opentelemetry.io/collector/consumer"

	"github.com/deucaliondb/deucalion/fsm"
)

// otlpHandler serves /api/v1/otlp/v1/metrics.
type otlpHandler struct {
	*Handler
	deltaConverter      consumer.Metrics // converts delta samples in place; nil unless ConvertDelta is set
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
//
// With ConvertDelta, OTLP starts a goroutine that expires idle series and runs until the process
// exits.
func (h *Handler) OTLP() (http.Handler, error) {
	o := &otlpHandler{
		Handler: h,
		warnings: promauto.With(h.cfg.Registerer).NewCounterVec(prometheus.CounterOpts{
			Name: "prometheus_api_otlp_translation_warnings_total",
			Help: "The total number of warnings produced while translating OTLP metrics to the Prometheus model, by category.",
		}, []string{"category"}),
		withoutMetadata: counter(h.cfg.Registerer, "prometheus_api_otlp_appended_samples_without_metadata_total",
			"The total number of samples ingested from OTLP without corresponding metadata."),
		outOfOrderExemplars: counter(h.cfg.Registerer, "prometheus_api_otlp_out_of_order_exemplars_total",
			"The total number of received OTLP exemplars which were rejected because they were out of order."),
	}
	if !h.cfg.ConvertDelta {
		return o, nil
	}
	var err error
	o.deltaConverter, err = newDeltaConverter()
	return o, err
}

func (o *otlpHandler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	w.Header().Set(headerNode, o.cfg.NodeID)
	enc, err := otlpEncodingOf(r)
	if err != nil {
		o.fail(w, textResponder(false), http.StatusBadRequest, err)
		return
	}
	req := o.requests.Get().(*request)
	defer o.release(r.Context(), req)
	md, err := o.readOTLP(req, r, enc)
	if err != nil {
		o.fail(w, enc.respondError, http.StatusBadRequest, err)
		return
	}
	points, out := md.DataPointCount(), &droppedPoints{}
	if o.deltaConverter != nil {
		dropUnconvertible(md, out)
		before := md.DataPointCount()
		if err := o.deltaConverter.ConsumeMetrics(r.Context(), md); err != nil {
			o.fail(w, enc.respondError, http.StatusBadRequest, err)
			return
		}
		// The converter drops the points of a retried request, which it has already accumulated.
		if dropped := before - md.DataPointCount(); dropped > 0 {
			out.drop(dropped, reasonLateDelta,
				"%d delta samples were dropped: either they are not newer than the samples already accumulated "+
					"(later samples of their series include them), or there are more delta series than this node can track", dropped)
		}
	}
	t, batch, err := o.translate(r.Context(), &req.decoder, md, out)
	if err != nil {
		o.fail(w, enc.respondError, http.StatusServiceUnavailable, err)
		return
	}
	defer batch.Release()
	req.finishDecoding()
	outcome, err := o.commit(w, r, t.d, batch)
	if err != nil {
		o.fail(w, enc.respondError, http.StatusServiceUnavailable, err)
		return
	}
	o.withoutMetadata.Add(float64(t.d.withoutMetadata))
	o.outOfOrderExemplars.Add(float64(outcome.RefusedExemplars))
	for _, s := range outcome.RefusedSamples {
		t.reject(s.Labels, s.T)
	}
	o.respond(w, enc, points, t, outcome)
}

func (o *otlpHandler) respond(w http.ResponseWriter, enc *otlpEncoding, points int, t *translation, outcome fsm.Outcome) {
	if t.rejected == 0 {
		enc.write(w, http.StatusOK, []byte(enc.empty), nil)
		return
	}
	text := t.d.rejected.message(outcome.Floats + outcome.Histograms)
	o.cfg.Logger.Debug("Rejected OTLP data points", "rejected", t.rejected, "of", points, "reasons", text)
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

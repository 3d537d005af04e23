// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remotewrite

import (
	"cmp"
	"context"
	"strings"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/metadata"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/storage/remote/otlptranslator/prometheusremotewrite"

	own "github.com/deucaliondb/deucalion/storage"
)

// isTargetInfo reports whether a sample belongs to target_info, which the translator generates from
// resource attributes. The client did not send it, and it is often out of order because the batches
// of a resource arrive in any order (prometheus#16063).
func isTargetInfo(o storage.AppendV2Options) bool {
	return o.MetricFamilyName == "target_info" && o.Metadata.Help == "Target metadata"
}

// translation is the appender that receives the translator's output for one request. It returns no
// error for an invalid sample from the client, because the translator would then skip the rest of
// the metric.
type translation struct {
	d          *decoder
	details    pointDetails
	rejected   int   // number of rejected data points
	reserveErr error // set once a memory reservation has failed

	deltas        []delta // not in the batch yet; see deltaBatch
	replicaLabels []string
	warning       string // for the sender, if no data point is rejected

	newest  int64  // latest timestamp so far, excluding target_info
	family  string // metric family of the previous sample
	classic map[string]struct{}
	counted map[dataPoint]struct{}
}

// droppedPoints records the data points that were removed before translation.
type droppedPoints struct {
	rejections
	points int
}

func (u *droppedPoints) drop(n int, reason, format string, args ...any) {
	u.points += n
	u.add(reason, n, format, args...)
}

// dataPoint identifies a data point that is stored as several series.
type dataPoint struct {
	family string
	labels uint64 // hash of the labels that all of its series share
	id     int64  // see reject
}

func (t *translation) Append(
	_ storage.SeriesRef, ls labels.Labels, st, ts int64, v float64, h *histogram.Histogram,
	fh *histogram.FloatHistogram, o storage.AppendV2Options,
) (storage.SeriesRef, error) {
	d := t.d
	if t.reserveErr == nil {
		t.reserveErr = d.charge(itemCost + int(ls.ByteSize()))
	}
	if t.reserveErr != nil {
		return 0, t.reserveErr
	}
	if !isTargetInfo(o) {
		t.newest = max(t.newest, ts)
	} else if ts < t.newest-maxSpread.Milliseconds() {
		return 0, errSpread
	}
	var isDelta bool
	o.Metadata.Help, isDelta = strings.CutPrefix(o.Metadata.Help, deltaMark)
	if o.MetricFamilyName != t.family {
		t.family = o.MetricFamilyName
		t.beginFamily(o.Metadata, h == nil && fh == nil)
	}
	reason := validateLabels(ls)
	if reason == "" && int(ls.ByteSize()) > d.maxLabel {
		if isTargetInfo(o) {
			return 0, errResource
		}
		reason = "labels too long: " + brief(ls)
	}
	if reason != "" && !isTargetInfo(o) {
		d.rejected.add(reasonLabels, 1, "%s", reason)
		t.reject(ls, ts)
	}
	if reason != "" {
		return 0, nil
	}
	x := own.Sample{ST: st, T: ts, V: v, H: h, FH: fh}
	isExponential := h != nil && !h.UsesCustomBuckets()
	if (isDelta || isExponential) && !t.restore(ls, &x, t.details[st]) {
		return 0, nil
	}
	if isDelta {
		t.addDelta(ls, x, st, o.Exemplars)
	} else {
		t.addSample(ls, x, o)
	}
	return 0, t.reserveErr
}

// restore gives x the start timestamp, zero threshold and buckets of its data point. If the threshold
// is invalid, it rejects x and returns false.
func (t *translation) restore(ls labels.Labels, x *own.Sample, p pointDetail) bool {
	if !validZeroThreshold(p.zeroThreshold) {
		t.d.rejected.add(reasonHistogram, 1, "zero threshold %g is out of range for series %v at %d", p.zeroThreshold, ls, x.T)
		t.reject(ls, x.T)
		return false
	}
	x.ST = p.start / nanosPerMilli
	if p.zeroThreshold > 0 { // Otherwise the translator's default applies.
		x.H.ZeroThreshold = p.zeroThreshold
	}
	if p.positive.spans != nil {
		x.H.PositiveSpans, x.H.PositiveBuckets = p.positive.spans, p.positive.deltas
	}
	if p.negative.spans != nil {
		x.H.NegativeSpans, x.H.NegativeBuckets = p.negative.spans, p.negative.deltas
	}
	return true
}

// addSample passes a sample that needs no conversion to the sink.
func (t *translation) addSample(ls labels.Labels, x own.Sample, o storage.AppendV2Options) {
	d := t.d
	before := d.rejected.total
	d.sink.Series(ls)
	switch {
	case x.FH != nil:
		d.floatHistogram(x.T, x.ST, x.FH)
	case x.H != nil:
		d.intHistogram(x.T, x.ST, x.H)
	case isTargetInfo(o):
		if x.T <= d.acceptUpTo { // Otherwise the corresponding data point is rejected too.
			d.sink.Extra(x.T, x.V)
		}
		return
	case x.T > d.acceptUpTo:
		d.tooNew(x.T)
	default:
		d.sink.Add(x)
		d.start(x.ST, x.T, nil, nil)
	}
	if d.rejected.total > before {
		t.reject(ls, x.T)
		return
	}
	if o.Metadata.IsEmpty() {
		d.withoutMetadata++
	}
	for _, e := range o.Exemplars {
		d.exemplar(e)
	}
}

// Commit implements storage.AppenderTransaction. It does nothing, because the handler commits the
// batch.
func (*translation) Commit() error { return nil }

func (*translation) Rollback() error { return nil }

// beginFamily passes the metadata of the current family to the sink, and records whether its data
// points are stored as several series.
func (t *translation) beginFamily(m metadata.Metadata, floats bool) {
	if floats && (m.Type == model.MetricTypeHistogram || m.Type == model.MetricTypeSummary) {
		if t.classic == nil {
			t.classic, t.counted = map[string]struct{}{}, map[dataPoint]struct{}{}
		}
		t.classic[t.family] = struct{}{}
	}
	if len(t.family)+len(m.Help)+len(m.Unit) <= maxMetadataBytes {
		t.d.sink.Metadata(t.family, m)
	}
}

// reject counts the data point of a rejected sample, unless it has already been counted. id
// identifies the data point within its series: it is the timestamp or, for a delta, the index of
// its details.
func (t *translation) reject(ls labels.Labels, id int64) {
	name := ls.Get(model.MetricNameLabel)
	for _, suffix := range []string{"", "_bucket", "_count", "_sum"} {
		family, ok := strings.CutSuffix(name, suffix)
		if _, classic := t.classic[family]; !ok || !classic {
			continue
		}
		hash, _ := ls.HashWithoutLabels(nil, model.BucketLabel, model.QuantileLabel)
		p := dataPoint{family, hash, id}
		if _, again := t.counted[p]; again {
			return
		}
		t.counted[p] = struct{}{}
		break
	}
	t.rejected++
}

// translate returns a batch with the samples of e, omitting the data points that cannot be
// translated. Unless it returns an error, the caller must release the batch.
func (o *otlpHandler) translate(ctx context.Context, e *export) (*translation, batch, error) {
	d, md, out := &e.decoder, e.metrics, &e.dropped
	settings := o.settings()
	for filtered := false; ; filtered = true {
		batch := o.begin(d)
		d.rejected = out.clone()
		t := &translation{d: d, details: e.details, rejected: out.points, replicaLabels: o.cfg.FSM.Settings().ReplicaLabelNames()}
		warnings, err := convert(ctx, prometheusremotewrite.NewPrometheusConverter(t), md, settings)
		if abortErr := cmp.Or(t.reserveErr, ctx.Err()); abortErr != nil {
			batch.Release()
			return nil, nil, abortErr
		}
		if err != nil && !filtered {
			batch.Release()
			dropUntranslatable(md, settings, d, out)
			continue
		}
		if err != nil { // Invalid data points are gone, so the error concerns target_info.
			o.cfg.Logger.Debug("Failed to generate target_info for an OTLP resource", "err", err)
		}
		for category, n := range prometheusremotewrite.CountWarningsByCategory(warnings) {
			o.warnings.WithLabelValues(string(category)).Add(float64(n))
		}
		return t, batch, nil
	}
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package appender

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"math"
	"slices"
	"strings"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/metadata"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/storage"

	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/exemplars"
	own "github.com/deucaliondb/deucalion/storage"
)

var errClosed = errors.New("appender was already committed or rolled back")

// appender implements storage.AppenderV2. Append checks each sample against the local state and
// reports rejections right away, because an error from Commit would fail the whole scrape. The
// final decision is made when the log entry is applied.
type appender struct {
	appendable *Appendable
	ctx, abort context.Context
	fallback   func(iter.Seq2[labels.Labels, own.Sample]) (stored bool)
	batch      *fsm.Batch // Nil before open, and after Commit or Rollback.
	closed     bool
	oldest     int64              // Earlier samples are rejected. In milliseconds.
	newest     int64              // Later samples are rejected. In milliseconds.
	returned   map[fsm.Reason]int // Number of rejections that Append has returned.
	reports    []labels.Labels    // The report metrics that Append has accepted.

	fromRule      bool // Whether the samples come from a rule.
	fromScrape    bool // Whether the samples come from a scrape.
	limitReported bool // Whether Append has returned the series limit error.
}

// open takes a batch when it is first needed. A scrape loop creates its appender before its request,
// so thousands of scrapes that wait for their target or their turn would each hold a batch's buffers.
func (b *appender) open() error {
	if b.closed {
		return errClosed
	}
	if b.batch == nil {
		b.batch = b.appendable.opts.FSM.NewBatch()
		b.batch.SetWriteOptions(ParamsOf(b.ctx).Claim)
	}
	return nil
}

// Append implements storage.AppenderV2.
func (b *appender) Append(ref storage.SeriesRef, ls labels.Labels, st, t int64, v float64,
	h *histogram.Histogram, fh *histogram.FloatHistogram, o storage.AppendV2Options,
) (storage.SeriesRef, error) {
	if err := b.open(); err != nil {
		return 0, err
	}
	if b.fromScrape && IsReportMetric(o.MetricFamilyName) {
		// Use the report's timestamp, because a target may set its own on other samples.
		b.batch.SetScrapeTime(t)
	}
	ref, err := b.add(ref, ls, own.Sample{ST: st, T: t, V: v, H: h, FH: fh}, o)
	if err == nil && IsReportMetric(o.MetricFamilyName) {
		b.reports = append(b.reports, ls)
	}
	if err == nil && b.appendable.opts.ZeroSamples {
		b.batch.Start(st, t, h, fh)
	}
	if err != nil || h == nil && fh == nil && math.Float64bits(v) == value.StaleNaN {
		return ref, err
	}
	for _, e := range o.Exemplars {
		e.Labels = e.Labels.WithoutEmpty()
		if exemplars.HasValidLabels(e) { // Remote write sends every exemplar in the log.
			b.batch.Exemplar(e)
		}
	}
	// Prometheus exposes no metadata for report metrics.
	if o.MetricFamilyName != "" && o.Metadata != (metadata.Metadata{}) && !IsReportMetric(o.MetricFamilyName) {
		b.batch.Metadata(o.MetricFamilyName, o.Metadata)
	}
	return ref, nil
}

// IsReportMetric reports whether name is the MetricFamilyName of a metric that every scrape gets,
// such as up or scrape_duration_seconds. It ends in the byte 0xff, which no valid name contains.
func IsReportMetric(name string) bool { return strings.HasSuffix(name, "\xff") }

// add adds a sample to the batch and returns a reference for its series. The scrape loop tracks
// staleness by reference, so the reference must be stable and nonzero. It has no other meaning,
// because series are looked up by their labels.
func (b *appender) add(ref storage.SeriesRef, ls labels.Labels, x own.Sample, o storage.AppendV2Options) (storage.SeriesRef, error) {
	if ref == 0 || !b.fromScrape { // A scrape has a reference only for labels that have passed.
		if err := checkLabels(ls); err != nil {
			return 0, err
		}
	}
	// A sample in the future would make the whole cluster reject current samples.
	if x.T < b.oldest || x.T > b.newest {
		b.appendable.CountRejected(fsm.OutOfBounds, 1)
		return 0, storage.ErrOutOfBounds
	}
	if !b.fromScrape || IsReportMetric(o.MetricFamilyName) { // Only the report follows the report.
		b.batch.IgnoreDenyRules()
	}
	b.batch.Series(ls)
	if IsReportMetric(o.MetricFamilyName) {
		b.batch.UseSeriesReserve()
		// The report ends a scrape, and its timestamp has just been found valid for the markers.
		if b.fromScrape && !ParamsOf(b.ctx).IsPartial() {
			b.batch.MarkMissingSeries()
		}
	}
	// At an equal timestamp, the outcome depends on the value.
	if o.RejectOutOfOrder && x.T < b.batch.NewestTime() {
		if b.slotTaken(x.T) {
			return RefOf(ref, ls), nil
		}
		return 0, storage.ErrOutOfOrderSample
	}
	var err error
	switch {
	case x.FH != nil:
		x.H = nil
		err = x.FH.Validate()
	case x.H != nil:
		err = x.H.Validate()
	}
	if err != nil {
		return 0, err
	}
	b.batch.Add(x)
	switch r := b.batch.Verdict(); {
	case r == fsm.Accepted, b.slotTaken(x.T):
		return RefOf(ref, ls), nil
	case r == fsm.TooManySeries:
		return 0, b.seriesLimitError(x, o)
	default:
		b.returned[r]++
		return 0, storageError(r)
	}
}

func checkLabels(ls labels.Labels) error {
	if ls.IsEmpty() {
		return errors.New("sample has no labels")
	}
	if err := CheckSize(ls); err != nil {
		return err
	}
	name, duplicate := ls.HasDuplicateLabelNames()
	if duplicate {
		return fmt.Errorf(`label name "%s" is not unique`, name)
	}
	return nil
}

// CheckSize returns an error that names the largest label if ls is too large to be stored.
func CheckSize(ls labels.Labels) error {
	if ls.ByteSize() <= own.MaxLabelBytes {
		return nil
	}
	var largest labels.Label
	ls.Range(func(l labels.Label) {
		if len(l.Name)+len(l.Value) > len(largest.Name)+len(largest.Value) {
			largest = l
		}
	})
	return fmt.Errorf("labels are too large (metric: %.50s, largest label: %.50s, its length: %d, all labels: %d bytes, limit: %d)",
		ls.Get(model.MetricNameLabel), largest.Name, len(largest.Value), ls.ByteSize(), own.MaxLabelBytes)
}

// slotTaken reports whether another node has already scraped the target in the scrape slot that
// contains t. In that case the whole scrape will be discarded.
func (b *appender) slotTaken(t int64) bool {
	if !b.fromScrape {
		return false
	}
	b.batch.SetScrapeTime(t)
	return b.batch.SlotTaken()
}

// seriesLimitError returns the error for a new series that exceeds the series limit.
//
// The error fails a scrape as a whole, as sample_limit does. Report metrics and stale markers are
// skipped instead, because they are all that a failed scrape stores.
//
// For a rule it returns an error, so that the rule is marked unhealthy. It does so only once,
// because further errors would flood the log.
func (b *appender) seriesLimitError(x own.Sample, o storage.AppendV2Options) error {
	switch {
	case b.fromScrape && !IsReportMetric(o.MetricFamilyName) && !value.IsStaleNaN(x.V):
		err := b.batch.SeriesLimitError()
		b.appendable.CountRejected(fsm.TooManySeries, 1) // The scrape will be rolled back.
		job, instance := b.batch.Labels().Get(model.JobLabel), b.batch.Labels().Get(model.InstanceLabel)
		if b.appendable.logLimiter.Allow("limit of " + job) {
			b.appendable.opts.Logger.Warn("Scrape failed because of the series limit", "job", job, "instance", instance, "err", err)
		}
		return err
	case b.fromRule && !b.limitReported:
		b.limitReported = true
		return b.batch.SeriesLimitError()
	default:
		return nil
	}
}

// RefOf returns the reference to hand out for the series ls: ref itself if it is nonzero, and
// otherwise a nonzero value derived from the labels.
func RefOf(ref storage.SeriesRef, ls labels.Labels) storage.SeriesRef {
	if ref == 0 {
		ref = storage.SeriesRef(ls.Hash() | 1<<63)
	}
	return ref
}

// storageError returns the error that Prometheus's TSDB would return for r.
//
// TSDB reports a sample that is too old as out of bounds, unless out-of-order ingestion is enabled.
// The scrape loop skips a sample that is out of bounds, but fails the whole scrape on errors that
// it does not know, so the result matches both errors.
func storageError(r fsm.Reason) error {
	if r == fsm.TooOld {
		return fmt.Errorf("%w: %w", storage.ErrOutOfBounds, r.Err())
	}
	return r.Err()
}

// Commit implements storage.AppenderTransaction. Samples that passed Append but are rejected when
// the entry is applied are counted and logged. As in Prometheus, they do not cause an error.
func (b *appender) Commit() error {
	if err := b.open(); err != nil {
		return err
	}
	defer b.Rollback() // Releases the batch's memory.
	series := ParamsOf(b.ctx).Untracked
	if series != nil {
		b.batch.Untrack(*series)
	}
	out, err := b.commitToLog()
	if errors.Is(err, fsm.ErrBehind) {
		b.appendable.opts.Logger.Warn("Skipped new series because this node is lagging; they will be added by the next scrape or evaluation",
			"err", err)
		err = nil
	}
	if err != nil {
		if b.fromScrape && b.fallback != nil && b.fallback(b.batch.Samples()) {
			return nil
		}
		return fmt.Errorf("commit: %w", err)
	}
	b.reportRejections(out)
	return nil
}

// reportRejections counts the rejected samples, and logs those that Append has not returned. Like
// Prometheus, it does not log the report metrics that collide with those of another job.
func (b *appender) reportRejections(out fsm.Outcome) {
	collided := map[fsm.Reason]int{}
	out.RefusedSamples = slices.DeleteFunc(out.RefusedSamples, func(s fsm.RejectedSample) bool {
		isReport := slices.ContainsFunc(b.reports, func(ls labels.Labels) bool { return labels.Equal(ls, s.Labels) })
		collides := isReport && (s.Reason == fsm.Duplicate || s.Reason == fsm.OutOfOrder)
		if collides {
			collided[s.Reason]++
		}
		return collides
	})
	for r, n := range out.Refused {
		b.appendable.CountRejected(r, n)
		unreported := n - b.returned[r] - collided[r]
		if unreported > 0 {
			b.appendable.opts.Logger.Warn(logMessage(out, r), "num_dropped", unreported, "example", exampleSeries(out, r))
		}
	}
}

// commitToLog proposes nothing after a cancellation, because an expired scrape could duplicate one
// by another node.
func (b *appender) commitToLog() (fsm.Outcome, error) {
	if err := errors.Join(context.Cause(b.ctx), b.abort.Err()); err != nil {
		return fsm.Outcome{}, err
	}
	ctx, cancel := context.WithCancel(b.ctx)
	defer cancel()
	defer context.AfterFunc(b.abort, cancel)()
	return b.batch.Commit(ctx, timeoutProposer{b.appendable, ParamsOf(b.ctx).Round})
}

// logMessage returns the log message for samples that were rejected for reason r. It is the same as
// in Prometheus, except for the series limit, where the state machine supplies the text.
func logMessage(out fsm.Outcome, r fsm.Reason) string {
	switch {
	case r == fsm.TooManySeries && out.Advice != "":
		return out.Advice
	case r == fsm.OutOfOrder:
		return "Error on ingesting out-of-order samples"
	case r == fsm.Duplicate:
		return "Error on ingesting samples with different value but same timestamp"
	default:
		return "Error on ingesting samples that are too old or are too far into the future"
	}
}

// exampleSeries returns the series of a sample that was rejected for reason r. It picks the last
// one, because Append has already reported the first ones.
func exampleSeries(out fsm.Outcome, r fsm.Reason) string {
	for _, s := range slices.Backward(out.RefusedSamples) {
		if s.Reason == r {
			return s.Labels.String()
		}
	}
	return ""
}

// Rollback implements storage.AppenderTransaction.
func (b *appender) Rollback() error {
	if b.closed {
		return errClosed
	}
	if b.batch != nil {
		b.batch.Release()
	}
	b.batch, b.closed = nil, true
	return nil
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"fmt"
	"slices"
	"strings"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/fsm/fairshare"
	"github.com/deucaliondb/deucalion/fsm/seriestable"
)

// limitRejection describes the first series of a batch that exceeded the series limit.
type limitRejection struct {
	fairshare.Blame
	cause fairshare.Cause
	size  seriesSize // Includes the pending series.

	current fairshare.Blame // For the current series, if Batch.curCause is set.
}

// seriesLimitError is an ErrTooManySeries with a more specific text.
type seriesLimitError string

func (e seriesLimitError) Error() string { return string(e) }
func (seriesLimitError) Unwrap() error   { return ErrTooManySeries }

// UseSeriesReserve gives the current series the highest priority at the series limit. It is meant
// for the few series that report on a scrape, such as up. Rule output, which is recognized by its
// owner (see entry.WriteOptions), has a reserve of its own.
func (b *Batch) UseSeriesReserve() { b.reserved = true }

// SeriesLimitError returns nil if the series limit has rejected no sample of the batch so far.
// Otherwise it returns an ErrTooManySeries that names the cause and a remedy.
func (b *Batch) SeriesLimitError() error {
	if b.rejection.cause == fairshare.None {
		return nil
	}
	return seriesLimitError(b.seriesLimitAdvice())
}

// overLimit reports whether the current series is new and may not be created. If it returns false
// for a new series, the caller must add the series to the entry.
func (b *Batch) overLimit() bool {
	if b.cur != nil || b.curFresh >= 0 {
		return false
	}
	if b.curCause == fairshare.None {
		class := fairshare.Ordinary
		if b.entry.Claim.Owner != "" {
			class = fairshare.RuleOutput
		} else if b.reserved {
			class = fairshare.Report
		}
		b.curCause, b.rejection.current = b.f.admitSeries(b.curLabels, class, b.reserve())
	}
	return b.curCause != fairshare.None
}

func (b *Batch) reserve() *reservation {
	if b.reservation == nil {
		b.reservation = &reservation{}
	}
	return b.reservation
}

// releaseCommitted releases the reservation for the next n new series once this node has applied
// the entry at index, which creates them. If that waited for the end of the batch, the series of a
// large batch would count twice for most of its commit: in the table, and as pending.
func (b *Batch) releaseCommitted(n int, index uint64) {
	if b.reservation == nil {
		return
	}
	pending := b.entry.Series[len(b.entry.Series)-int(b.reservation.size.series):]
	var size seriesSize
	for _, s := range pending[:min(n, len(pending))] {
		size = size.plus(sizeOf(s.Labels))
	}
	if size.series == 0 {
		return
	}
	var part *reservation
	b.f.withShares(func(s *shareTracker) { part = s.cut(b.reservation, size) })
	b.f.local.limiter.pending.releaseAt(part, index)
}

// recordRejection records that the current series has lost a sample to the series limit.
func (b *Batch) recordRejection() {
	r := &b.rejection
	if r.cause == fairshare.None {
		r.Blame, r.cause, r.size = r.current, b.curCause, b.f.tableSize().plus(b.f.local.limiter.pending.size())
	}
	// A victim must not keep the offender listed, because the leader frees the series of an offender
	// only after it has left the list.
	if b.curCause == fairshare.Exhausted || r.current.Victim {
		return
	}
	o := offenderOf(r.current, b.curCause)
	if b.offender == nil || *b.offender != o {
		b.offender = new(o)
		b.f.local.limiter.offenders.add(o)
	}
}

// seriesLimitAdvice explains why new series are rejected and what to do about it. The text is a
// single line, because remote-write senders log only the first line of a response.
func (b *Batch) seriesLimitAdvice() string {
	var text strings.Builder
	text.WriteString("too many series, new series are rejected")
	if cause := b.describeCause(); cause != "" {
		format := ": %s; drop it at the source and delete the series"
		if b.rejection.Victim {
			format = " because others have used up the room: %s; ask its owner to fix that"
		}
		fmt.Fprintf(&text, format, cause)
	}
	l := b.f.SeriesLimit()
	switch {
	case l.hasLowMemoryNode():
		fmt.Fprintf(&text, ", or give node %s more memory, because it is running low", l.Short)
	case l.closest(b.rejection.size) == byBytes:
		fmt.Fprintf(&text, ", or give node %s more memory, because it can hold only about %d series", l.BytesNode, l.BytesSeries)
	default:
		fmt.Fprintf(&text, ", or raise the limit of %d, which is set by --storage.max-series or the memory of node %s", l.Series, l.Node)
	}
	return text.String()
}

// describeCause names the job, target or metric that has caused the first rejection, or returns "".
func (b *Batch) describeCause() string {
	ls := b.rejection.Series
	job, metric := ls.Get(model.JobLabel), fairshare.MetricOf(ls)
	growing := func(metric, label string) string {
		if label == "" {
			return fmt.Sprintf("metric %.200s is growing", metric)
		}
		return fmt.Sprintf("metric %.200s is growing because of label %.200s", metric, label)
	}
	switch cause := b.rejection.cause; {
	case cause == fairshare.Exhausted:
		if g := b.f.local.cardinality.Growth(b.f.replicated.table.Load()); g.Metric != "" {
			return growing(g.Metric, g.Label)
		}
		return ""
	case cause == fairshare.Rule:
		return fmt.Sprintf("rule %.200s exceeds its fair share", metric)
	case cause == fairshare.MetricInManyJobs:
		return fmt.Sprintf("metric %.200s is growing in too many jobs, such as %.200q", metric, job)
	case cause == fairshare.ManySmallJobs && job != "":
		return fmt.Sprintf("label job has too many new values, such as %.200q", job)
	case cause == fairshare.ManySmallJobs:
		return fmt.Sprintf("too many metrics without a job label are growing, such as %.200s", metric)
	}
	offender, label := describeOffender(b.rejection.Blame), b.growingLabel()
	sample := b.rejection.Sample
	if label == "" && len(sample) > 1 { // Newer series of others have displaced those of the offender.
		metric, label = fairshare.MetricOf(sample[0]), seriestable.MostVariedLabel(sample)
	}
	switch {
	case offender == "":
		return growing(metric, label)
	case b.rejection.cause == fairshare.Job && job != "" && label == "":
		return fmt.Sprintf("%s exceeds its fair share with many metrics, such as %.200s", offender, metric)
	default:
		return fmt.Sprintf("%s exceeds its fair share: %s", offender, growing(metric, label))
	}
}

// describeOffender names the target or workload and the job of an offender, as far as it has them.
func describeOffender(blame fairshare.Blame) string {
	var names []string
	selector := fairshare.Selector(blame.Series, blame.Scope)
	switch blame.Scope {
	case fairshare.Target:
		names = append(names, fmt.Sprintf("target %.400s", selector))
	case fairshare.Workload:
		names = append(names, fmt.Sprintf("workload %.400s", selector))
	}
	job := blame.Series.Get(model.JobLabel)
	if job != "" {
		names = append(names, fmt.Sprintf("job %.200q", job))
	}
	return strings.Join(names, " of ")
}

// growingLabel returns the label with the most values among the recent series of the first
// offender's metric. Those of a failing scrape are only in the batch, never in the table.
func (b *Batch) growingLabel() string {
	const maxScanned, maxSampled = 2000, 100
	rejected, scope := b.rejection.Series, b.rejection.Scope
	selector := fairshare.Selector(rejected, scope)
	job, metric := rejected.Get(model.JobLabel), fairshare.MetricOf(rejected)
	sample, scanned := []labels.Labels{rejected}, 0
	add := func(ls labels.Labels) (more bool) {
		if fairshare.MetricOf(ls) == metric && ls.Get(model.JobLabel) == job && fairshare.Selector(ls, scope) == selector {
			sample = append(sample, ls)
		}
		scanned++
		return scanned < maxScanned && len(sample) < maxSampled
	}
	for _, s := range slices.Backward(b.entry.Series) {
		if !add(s.Labels) {
			break
		}
	}
	for s := range b.f.replicated.table.Load().Newest(0) {
		if !add(s.Labels) {
			break
		}
	}
	return seriestable.MostVariedLabel(sample)
}

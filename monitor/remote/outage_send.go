// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remote

import (
	"cmp"
	"context"
	"errors"
	"math"
	"slices"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/chunks"

	"github.com/deucaliondb/deucalion/monitor/appender/writers"
	"github.com/deucaliondb/deucalion/storage"
)

// outageSender passes the offers of all nodes to the queue of a feed, in the order of time. The merge
// goes back in time, and several islands may each have added some samples of a series, so the order
// of the offers is of no use. It belongs to the feed's goroutine.
type outageSender struct {
	*feed
	nodes  []string // Those that may have offers.
	until  int64    // The first timestamp that is left for the next outage.
	ranges int      // How many time ranges have been sent.

	// firstInLog has the oldest unsent timestamp of each series in the log up to logEnd, by label hash.
	firstInLog map[uint64]int64
	logEnd     uint64
}

func (s *outageSender) dropNode(node string) {
	s.nodes = slices.DeleteFunc(slices.Clone(s.nodes), func(id string) bool { return id == node })
}

// run sends what is left of the offers. It can be called again after an error.
func (s *outageSender) run(ctx context.Context) error {
	offers, err := s.listOffers(ctx)
	if err != nil || len(offers) == 0 {
		return err
	}
	if err := s.awaitDelivery(ctx); err != nil {
		return err
	}
	if err := s.scanLog(ctx, offers); err != nil {
		return err
	}
	s.shipper.opts.Logger.Info("Sending the samples of an outage by remote write, before the live ones", "remote_name", s.endpoint.name)
	resumes := slices.ContainsFunc(offers, func(o *remoteOffer) bool { return o.Begun })
	for len(offers) > 0 {
		mint := slices.MinFunc(offers, func(a, b *remoteOffer) int { return cmp.Compare(a.From, b.From) }).From
		end := min(mint+offerRange.Milliseconds(), s.until)
		due := slices.DeleteFunc(slices.Clone(offers), func(o *remoteOffer) bool { return o.From >= end })
		s.queue.client.overlaps.Store(resumes)
		if err := s.sendRange(ctx, due, end); err != nil {
			return err
		}
		s.ranges++
		offers = slices.DeleteFunc(offers, s.isSent)
	}
	return nil
}

func (s *outageSender) isSent(o *remoteOffer) bool { return o.From >= min(o.MaxTime, s.until) }

// listOffers returns the offers to send, and forgets the nodes that have none.
func (s *outageSender) listOffers(ctx context.Context) (all []*remoteOffer, _ error) {
	for _, node := range s.nodes {
		offers, err := s.shipper.fetchOffers(ctx, node, s.endpoint.id)
		if err != nil {
			return nil, err
		}
		// A node sends an offer itself once the feed has passed its merge.
		offers = slices.DeleteFunc(offers, func(o *remoteOffer) bool { return o.Index <= s.enqueued.index || s.isSent(o) })
		if len(offers) == 0 {
			s.dropNode(node)
		}
		all = append(all, offers...)
	}
	return all, nil
}

// awaitDelivery waits until the queue is empty.
func (s *outageSender) awaitDelivery(ctx context.Context) error {
	_, err := s.queue.drain(ctx)
	if err == nil {
		s.advance(ctx)
	}
	return err
}

// scanLog sets firstInLog for the entries between the feed and the last merge.
func (s *outageSender) scanLog(ctx context.Context, offers []*remoteOffer) error {
	maxTime := int64(math.MinInt64)
	for _, o := range offers {
		s.logEnd, maxTime = max(s.logEnd, o.Index), max(maxTime, o.MaxTime)
	}
	if err := s.shipper.opts.FSM.Wait(ctx, s.logEnd); err != nil {
		return err
	}
	s.firstInLog = map[uint64]int64{}
	reader, hashes := s.shipper.opts.FSM.NewLogReader(), map[chunks.HeadSeriesRef]uint64{}
	for index := s.enqueued.index + 1; index <= s.logEnd && ctx.Err() == nil; index++ {
		data, err := s.log.AppliedEntry(index)
		if err != nil || data == nil {
			continue // The feed reports the error when it gets there.
		}
		for added, err := range reader.ReadPieces(index, data) {
			if err != nil {
				break
			}
			for _, series := range added.Series {
				hashes[series.Ref] = series.Labels.Hash()
			}
			for ref, x := range added.All() {
				first, seen := s.firstInLog[hashes[ref]]
				if x.T < maxTime && (!seen || x.T < first) {
					s.firstInLog[hashes[ref]] = x.T
				}
			}
		}
	}
	return ctx.Err()
}

// sendRange sends the samples of the offers before end, and records that on their nodes.
func (s *outageSender) sendRange(ctx context.Context, offers []*remoteOffer, end int64) error {
	var cursors []*offerCursor
	for _, o := range offers {
		reader := rangeReader{fsm: s.shipper.opts.FSM, mint: o.From, maxt: end - 1, lastDelete: o.LastDelete}
		if err := reader.loadDeletes(); err != nil {
			return nodeError{o.node, err} // That node is about to give up the offer.
		}
		c := &offerCursor{shipper: s.shipper, offer: o, reader: reader}
		o.Begun = true
		if err := errors.Join(s.shipper.reportProgress(ctx, o), c.next(ctx)); err != nil {
			return err
		}
		cursors = append(cursors, c)
	}
	w := &seriesWriter{fsm: s.shipper.opts.FSM, queue: s.queue}
	if err := errors.Join(s.mergeSeries(ctx, cursors, w), w.close(), s.awaitDelivery(ctx)); err != nil {
		return err
	}
	for _, c := range cursors {
		c.offer.From, c.offer.Samples = end, max(c.offer.Samples-c.read, 0)
		if err := s.shipper.reportProgress(ctx, c.offer); err != nil {
			return err
		}
	}
	return nil
}

// mergeSeries passes each series of the cursors to w, with the samples of all cursors.
func (s *outageSender) mergeSeries(ctx context.Context, cursors []*offerCursor, w *seriesWriter) error {
	var samples []storage.Sample
	for cursors = slices.Clone(cursors); ctx.Err() == nil; samples = samples[:0] {
		cursors = slices.DeleteFunc(cursors, func(c *offerCursor) bool { return c.labels.IsEmpty() })
		if len(cursors) == 0 {
			return nil
		}
		ls := slices.MinFunc(cursors, func(a, b *offerCursor) int { return labels.Compare(a.labels, b.labels) }).labels
		for _, c := range cursors {
			if !labels.Equal(c.labels, ls) {
				continue
			}
			var err error
			samples, err = c.take(ctx, samples)
			if err != nil {
				return err
			}
		}
		slices.SortFunc(samples, func(a, b storage.Sample) int { return cmp.Compare(a.T, b.T) })
		complete, err := s.withLogSamples(ctx, ls, samples)
		if err != nil {
			return err
		}
		if err := w.add(ls, complete); err != nil {
			return err
		}
	}
	return ctx.Err()
}

// withLogSamples adds the samples of the log that precede some of the merged samples of a series. That
// happens where the cluster and an island have both scraped a target, around the end of an outage.
func (s *outageSender) withLogSamples(ctx context.Context, ls labels.Labels, merged []storage.Sample) ([]storage.Sample, error) {
	hash := ls.Hash()
	first, found := s.firstInLog[hash]
	if !found || len(merged) == 0 || first > merged[len(merged)-1].T {
		return merged, nil
	}
	last := merged[len(merged)-1].T
	querier, err := s.shipper.opts.FSM.ExactQueryable().Querier(first, last)
	if err != nil {
		return nil, err
	}
	defer querier.Close()
	stored, err := writers.ReadSeries(ctx, querier, ls, first, last)
	s.firstInLog[hash] = last + 1
	s.resendUntil = max(s.resendUntil, s.logEnd) // The feed will repeat those samples.
	return append(slices.DeleteFunc(merged, func(x storage.Sample) bool { return x.T >= first }), stored...), err
}

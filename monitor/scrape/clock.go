// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape

import (
	"time"

	"github.com/prometheus/prometheus/model/exemplar"
	"github.com/prometheus/prometheus/storage"

	"github.com/deucaliondb/deucalion/monitor/scrape/ingest"
)

// maxStampAge is how far a timestamp may be from the time of its scrape to count as a reading of
// this machine's clock. It is less than the offset of any clock that is considered wrong.
const maxStampAge = 4 * time.Second

// clockShift moves the samples of one scrape from a wrong clock to the trusted time. Other times that
// the target exposes are dropped, because it is unknown which clock they come from.
type clockShift struct {
	at int64 // The time of the scrape by the wrong clock, in milliseconds.
	by int64
}

// clockShift returns nil unless this node's clock is wrong.
func (s *Scraper) clockShift(at time.Time) *clockShift {
	trusted, off := s.cluster.TrustedTime()
	if !off {
		return nil
	}
	return &clockShift{at: at.UnixMilli(), by: trusted.UnixMilli() - time.Now().UnixMilli()}
}

func (c *clockShift) isCurrent(t int64) bool {
	return t >= c.at-maxStampAge.Milliseconds() && t <= c.at+maxStampAge.Milliseconds()
}

// apply corrects the timestamps of x, or rejects it.
func (c *clockShift) apply(x *ingest.Sample) error {
	if !c.isCurrent(x.T) {
		return storage.ErrOutOfBounds
	}
	var exemplars []exemplar.Exemplar
	for _, e := range x.Options.Exemplars {
		if c.isCurrent(e.Ts) {
			e.Ts += c.by
			exemplars = append(exemplars, e)
		}
	}
	x.Options.Exemplars = exemplars
	x.ST = 0
	x.T += c.by
	return nil
}

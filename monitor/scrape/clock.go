// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape

import (
	"time"

	"github.com/prometheus/prometheus/model/exemplar"
	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
)

// maxStampAge is how far a timestamp may be from the start of its scrape to count as a reading of
// this machine's clock. It is less than the offset of any clock that is considered wrong.
const maxStampAge = 4 * time.Second

// withTrustedTime corrects the timestamps of a scrape while this node's clock is wrong. It must be
// called right after Prometheus has chosen the scrape's timestamp.
func withTrustedTime(app storage.AppenderV2, trustedTime func() (time.Time, bool)) storage.AppenderV2 {
	trusted, off := trustedTime()
	if !off {
		return app
	}
	wall := time.Now().UnixMilli()
	return shiftingAppender{app, wall, trusted.UnixMilli() - wall}
}

// shiftingAppender moves the samples of one scrape from a wrong clock to the trusted time. Other
// times that the target exposes are dropped, because it is unknown which clock they come from.
type shiftingAppender struct {
	storage.AppenderV2
	start int64 // The start of the scrape by the wrong clock, in milliseconds.
	by    int64
}

func (a shiftingAppender) isCurrent(t int64) bool {
	return t >= a.start-maxStampAge.Milliseconds() && t <= a.start+maxStampAge.Milliseconds()
}

// Append implements storage.AppenderV2.
func (a shiftingAppender) Append(ref storage.SeriesRef, ls labels.Labels, _, t int64, v float64,
	h *histogram.Histogram, fh *histogram.FloatHistogram, o storage.AppendV2Options,
) (storage.SeriesRef, error) {
	if !a.isCurrent(t) {
		return 0, storage.ErrOutOfBounds
	}
	var exemplars []exemplar.Exemplar
	for _, e := range o.Exemplars {
		if a.isCurrent(e.Ts) {
			e.Ts += a.by
			exemplars = append(exemplars, e)
		}
	}
	o.Exemplars = exemplars
	return a.AppenderV2.Append(ref, ls, 0, t+a.by, v, h, fh, o)
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package writers

import (
	"context"
	"errors"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"

	own "github.com/deucaliondb/deucalion/storage"
)

// ReadSeries returns the samples in a closed range of the series with exactly the labels ls.
func ReadSeries(ctx context.Context, q storage.Querier, ls labels.Labels, mint, maxt int64) ([]own.Sample, error) {
	var matchers []*labels.Matcher
	ls.Range(func(l labels.Label) {
		matchers = append(matchers, labels.MustNewMatcher(labels.MatchEqual, l.Name, l.Value))
	})
	var b buffer
	set := q.Select(ctx, false, nil, matchers...)
	for set.Next() {
		if labels.Equal(set.At().Labels(), ls) {
			b.load(set.At(), mint, maxt)
		}
	}
	return b.samples, errors.Join(b.err, set.Err())
}

// seriesCursor looks up series in a sorted set, in ascending order.
type seriesCursor struct {
	open func() storage.SeriesSet
	step func() // Called for each series that is passed.

	set  storage.SeriesSet // Nil until it is needed.
	more bool              // Whether set has a current series.
}

// find advances to the series ls. It returns nil if there is none.
func (c *seriesCursor) find(ls labels.Labels) storage.Series {
	if c.set == nil {
		c.set = c.open()
		c.more = c.set.Next()
	}
	for ; c.more; c.more = c.set.Next() {
		series := c.set.At()
		if order := labels.Compare(series.Labels(), ls); order == 0 {
			return series
		} else if order > 0 {
			break
		}
		c.step()
	}
	return nil
}

func (c *seriesCursor) err() error {
	if c.set == nil {
		return nil
	}
	return c.set.Err()
}

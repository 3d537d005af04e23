// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ingest

import (
	"errors"
	"math"

	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/storage"
)

var staleNaN = math.Float64frombits(value.StaleNaN)

// appendMarkers appends a stale marker for each live series that the running scrape has not tracked.
func (c *Cache) appendMarkers(app Appender, at int64) error {
	var ended []*series
	for i := range c.series {
		x := &c.series[i]
		if x.live && !x.tracked {
			ended = append(ended, x)
		}
	}
	if len(ended) == 0 {
		return nil
	}

	// Another line may have the same labels, for example in another order.
	needed := make(map[storage.SeriesRef]bool, len(ended))
	for _, x := range ended {
		needed[x.ref] = true
	}
	for i := range c.series {
		if c.series[i].tracked {
			delete(needed, c.series[i].ref)
		}
	}

	marker := &c.pass.sample
	for _, x := range ended {
		if !needed[x.ref] {
			continue
		}
		delete(needed, x.ref)
		*marker = Sample{Ref: x.ref, Labels: x.labels, T: at, V: staleNaN}
		marker.Options.RejectOutOfOrder = true
		if _, err := app.Append(marker); err != nil && !isCollision(err) {
			return err
		}
	}
	return nil
}

// isCollision reports whether another target, or a later instance of the same, has written the series
// of a rejected sample.
func isCollision(err error) bool {
	return errors.Is(err, storage.ErrOutOfOrderSample) || errors.Is(err, storage.ErrDuplicateSampleForTimestamp)
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ingest

import (
	"cmp"
	"errors"

	"github.com/prometheus/prometheus/storage"
)

var errSampleLimit = errors.New("sample limit exceeded")

// rejections holds why samples of a scrape were not stored.
type rejections struct {
	sampleLimit, bucketLimit            error
	outOfOrder, duplicates, outOfBounds int
}

// reject counts a sample that was not stored. It returns err if the scrape must fail at once. After a
// limit, the scrape continues, so that its report has the number of all samples.
func (p *pass) reject(key string, err error) error {
	r, metrics := &p.rejected, &p.all.metrics
	switch {
	case errors.Is(err, errSampleLimit):
		r.sampleLimit = err
	case errors.Is(err, errBucketLimit):
		r.bucketLimit = err
	case errors.Is(err, storage.ErrOutOfOrderSample):
		r.outOfOrder++
		metrics.outOfOrder.Inc()
		p.logger.Debug("Out of order sample", "series", key)
	case errors.Is(err, storage.ErrDuplicateSampleForTimestamp):
		r.duplicates++
		metrics.duplicates.Inc()
		p.logger.Debug("Duplicate sample for timestamp", "series", key)
	case errors.Is(err, storage.ErrOutOfBounds):
		r.outOfBounds++
		metrics.outOfBounds.Inc()
		p.logger.Debug("Out of bounds metric", "series", key)
	default:
		p.logger.Debug("Unexpected error", "series", key, "err", err)
		return err
	}
	return nil
}

// conclude reports the rejections of a scrape whose reading has ended with err, and returns the error
// of the scrape.
func (p *pass) conclude(err error) error {
	r := &p.rejected
	if r.sampleLimit != nil {
		p.all.metrics.sampleLimit.Inc()
	}
	if r.bucketLimit != nil {
		p.all.metrics.bucketLimit.Inc()
	}
	warn := func(n int, message string) {
		if n > 0 {
			p.logger.Warn(message, "num_dropped", n)
		}
	}
	warn(r.outOfOrder, "Error on ingesting out-of-order samples")
	warn(r.duplicates, "Error on ingesting samples with different value but same timestamp")
	warn(r.outOfBounds, "Error on ingesting samples that are too old or are too far into the future")
	return cmp.Or(err, r.sampleLimit, r.bucketLimit)
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package store

import (
	"context"

	"github.com/prometheus/prometheus/storage"

	"github.com/deucaliondb/deucalion/storage/readbudget"
)

const (
	// bytesPerSeriesAndBlock is the memory that a query holds, until it finishes, for each series
	// in each block.
	bytesPerSeriesAndBlock = 80
	reserveBatchBytes      = 64 << 10 // bytes to accumulate before reserving them
)

// accountedSet reserves memory from the query's budget for series that span many blocks. Memory for
// the samples is accounted for by the consumer of the set.
type accountedSet struct {
	storage.SeriesSet
	ctx        context.Context
	blocks     int64 // number of blocks that the set reads from
	unreserved int64
	err        error
}

// Next implements storage.SeriesSet.
func (c *accountedSet) Next() bool {
	if c.err != nil || !c.SeriesSet.Next() {
		return false
	}
	blocks := c.blocks
	if s, ok := c.At().(readbudget.SourceCounter); ok { // A short-lived series is in few blocks.
		blocks = int64(s.NumSources())
	}
	if c.unreserved += bytesPerSeriesAndBlock * blocks; c.unreserved >= reserveBatchBytes {
		c.err = readbudget.Reserve(c.ctx, c.unreserved)
		c.unreserved = 0
	}
	return c.err == nil
}

// Err implements storage.SeriesSet.
func (c *accountedSet) Err() error {
	if c.err != nil {
		return c.err
	}
	return c.SeriesSet.Err()
}

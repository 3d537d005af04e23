// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cold

import (
	"context"

	"github.com/prometheus/prometheus/storage"

	"github.com/deucaliondb/deucalion/internal/query/admission"
)

const (
	// partBytes is what a query holds of a series for each block until its end.
	partBytes = 80
	portion   = 64 << 10 // what may be due before the read pays
)

// charged has the read pay for series that lie in many blocks. What else it makes of them it pays for itself.
type charged struct {
	storage.SeriesSet
	ctx       context.Context
	each, due int64
	err       error
}

// Next implements storage.SeriesSet.
func (c *charged) Next() bool {
	if c.err != nil || !c.SeriesSet.Next() {
		return false
	}
	if c.due += c.each; c.due >= portion {
		c.err = admission.Take(c.ctx, c.due)
		c.due = 0
	}
	return c.err == nil
}

// Err implements storage.SeriesSet.
func (c *charged) Err() error {
	if c.err != nil {
		return c.err
	}
	return c.SeriesSet.Err()
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package readbudget

import (
	"context"
	"io"
)

// Reserve reserves bytes for the read in ctx, in addition to the memory for the series that it
// selects. It blocks until the memory is available, and does nothing if ctx carries no read.
func Reserve(ctx context.Context, bytes int64) error {
	r := FromContext(ctx)
	if r == nil {
		return nil
	}
	return r.reserve(ctx, bytes)
}

// Reader wraps r so that the read in ctx reserves factor bytes for each byte read.
func Reader(ctx context.Context, r io.Reader, factor int64) io.Reader {
	return &reader{Reader: r, ctx: ctx, factor: factor}
}

type reader struct {
	io.Reader
	ctx     context.Context
	factor  int64
	pending int64
}

func (r *reader) Read(p []byte) (int, error) {
	n, err := r.Reader.Read(p)
	if r.pending += r.factor * int64(n); r.pending >= minBatchBytes {
		if reserveErr := Reserve(r.ctx, r.pending); reserveErr != nil {
			return n, reserveErr
		}
		r.pending = 0
	}
	return n, err
}

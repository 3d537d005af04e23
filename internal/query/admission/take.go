// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package admission

import (
	"context"
	"io"
)

// Take charges the read that ctx belongs to for what it is about to hold beside what it selects. It waits while there is no room.
func Take(ctx context.Context, bytes int64) error {
	r := from(ctx)
	if r == nil {
		return nil
	}
	return r.take(ctx, bytes)
}

// Reader charges for what is read from r, times what is made of each byte.
func Reader(ctx context.Context, r io.Reader, times int64) io.Reader {
	return &reader{Reader: r, ctx: ctx, times: times}
}

type reader struct {
	io.Reader
	ctx   context.Context
	times int64
	due   int64
}

func (r *reader) Read(p []byte) (int, error) {
	n, err := r.Reader.Read(p)
	if r.due += r.times * int64(n); r.due >= much {
		if refused := Take(r.ctx, r.due); refused != nil {
			return n, refused
		}
		r.due = 0
	}
	return n, err
}

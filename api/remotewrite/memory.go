// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remotewrite

import (
	"context"
	"fmt"
	"io"

	"github.com/deucaliondb/deucalion/fsm/entry"
)

// Memory estimates for decoding. Even a two-byte message becomes structs in the decoder, the batch
// and the log entry.
const (
	itemCost           = 128 // bytes per sample, histogram, exemplar, symbol and series
	histogramExpansion = 8   // per encoded byte; a 1-byte bucket becomes an 8-byte number
	exemplarExpansion  = 32  // per encoded byte; an empty label is encoded in 2 bytes
	refCost            = 4   // bytes per label reference
	bodyExpansion      = 2   // per body byte; the buffer doubles as it grows

	creditStep = 8 << 10 // bytes reserved at once, to limit contention on the shared counter
)

// Memory per encoded byte of a series item, indexed by field number.
var (
	expansionV1 = [5]int{3: exemplarExpansion, 4: histogramExpansion}
	expansionV2 = [5]int{3: histogramExpansion, 4: exemplarExpansion}
)

// reserve reserves n more bytes for req until it is released. If it returns an error, nothing was
// reserved.
func (h *Handler) reserve(req *request, n int) error {
	more := int64(n)
	if more == 0 || h.limiter.tryReserve(req, more) {
		return nil
	}
	limit, needsFlush := h.limiter.maxPerRequest()
	if req.reserved+more > limit { // A retry would fail again.
		return fmt.Errorf("%w: it needs more than %d bytes of memory", ErrTooLarge, limit)
	}
	req.needsFlush = req.reserved+more > needsFlush
	return ErrBusy
}

// flush starts a flush, so that the retry of a request can use the memory of the samples. A memtable
// is only frozen after an append, which may never come if this sender is the only one, so flush
// proposes an empty one.
func (h *Handler) flush(ctx context.Context) {
	if !h.cfg.FSM.Storage().RequestFreeze() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, commitTimeout)
	defer cancel()
	if _, err := h.cfg.Proposer.ProposeWith(ctx, new(entry.Append).Encode(), entry.Mode{}); err != nil {
		h.cfg.Logger.Debug("Cannot start a flush for a large request; its retry will try again", "err", err)
	}
}

// charge accounts for n bytes of memory. Call it before allocating them.
func (d *decoder) charge(n int) error {
	if d.credit -= n; d.credit >= 0 {
		return nil
	}
	return d.refillCredit()
}

// refillCredit is not inlined, so that charge stays small enough to be inlined.
//
//go:noinline
func (d *decoder) refillCredit() error {
	n := creditStep - d.credit
	d.credit = creditStep
	return d.reserve(n)
}

// meteredBody reserves memory for a request body as it arrives. The declared Content-Length is not
// reserved, because a slow sender could then lock out others.
type meteredBody struct {
	h   *Handler
	req *request
	io.Reader
}

func (m meteredBody) Read(p []byte) (int, error) {
	n, err := m.Reader.Read(p)
	if reserveErr := m.h.reserve(m.req, bodyExpansion*n); reserveErr != nil {
		return n, reserveErr
	}
	return n, err
}

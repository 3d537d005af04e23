// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package server

import (
	"context"
	"time"

	"github.com/deucaliondb/deucalion/internal/timeutil"
)

// closeIdleWhenUnready calls closeIdle whenever the node stops being ready, until ctx is done.
// Otherwise each connection in a client's pool would cost a failed request before it moved to
// another node.
func closeIdleWhenUnready(ctx context.Context, ready func() error, closeIdle func()) {
	wasReady := false
	for ctx.Err() == nil {
		isReady := ready() == nil
		if wasReady && !isReady {
			closeIdle()
		}
		wasReady = isReady
		timeutil.Sleep(ctx, timeutil.Until(time.Second))
	}
}

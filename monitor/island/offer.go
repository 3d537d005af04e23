// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package island

import "context"

// OnMerged registers a function that is called with each block that the merge has imported. The block
// is deleted when the call returns. OnMerged must be called before Start.
func (i *Island) OnMerged(offer func(ctx context.Context, blockDir string)) { i.offer = offer }

func (i *Island) offerMerged(ctx context.Context, block string, samples uint64) {
	if i.offer != nil {
		i.offer(ctx, block)
		return
	}
	if _, hasEndpoints := i.opts.FSM.MinSendPosition(); hasEndpoints {
		i.unsent.Add(float64(samples))
	}
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package island

// OnMerged registers a function that is called with each block that the merge has imported, and with
// the log index of the last delete that the block reflects. The block is deleted when the call returns.
func (i *Island) OnMerged(offer func(blockDir string, lastDelete uint64)) { i.offer.Store(&offer) }

func (i *Island) offerMerged(block string, lastDelete uint64) {
	if offer := i.offer.Load(); offer != nil {
		(*offer)(block, lastDelete)
	}
}

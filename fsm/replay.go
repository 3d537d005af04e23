// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

// logEnd is the last entry of a log.
type logEnd struct{ index, term uint64 }

// SetReplayEnd records the last entry of the log at startup. Optional work waits until the entries
// from before the start are applied, because it would delay the node's readiness. Their digests are
// skipped, because nobody waits for the results any more.
func (f *FSM) SetReplayEnd(index, term uint64) { f.local.replayEnd.Store(&logEnd{index, term}) }

// predatesStart reports whether an entry is from before the start. The index alone does not show
// that, because a later leader can replace the uncommitted end of the log.
func (f *FSM) predatesStart(index, term uint64) bool {
	end := f.local.replayEnd.Load()
	return end != nil && index <= end.index && term <= end.term
}

// isReplaying reports whether entries from before the start may have yet to be applied.
func (f *FSM) isReplaying() bool {
	index, term := f.Applied()
	return f.predatesStart(index+1, term)
}

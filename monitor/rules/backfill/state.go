// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package backfill

import (
	"encoding/json"
	"errors"
)

// maxStateBytes is above the size of any State that a node returns.
const maxStateBytes = 1 << 20

// State is what a slice needs to know about the earlier ones. The client passes it on as text.
type State struct {
	Fingerprint string
	Start       int64     // Of the first slice.
	Next        int64     // The start of the slice that the state is meant for.
	Damage      []damage  // In the order of the rules.
	Written     []written // In the same order.
	// Bytes is the encoded size of the deletions in Damage.
	Bytes int
}

// written describes the evaluations of a rule that have added samples.
type written struct {
	First  *span `json:",omitempty"` // The first gap that was filled.
	Closed bool  `json:",omitempty"` // Existing samples have followed First.
	Last   int64 `json:",omitempty"`
}

func (w *written) update(t int64, added, existed bool) {
	if added {
		w.Last = t
	}
	switch {
	case existed:
		w.Closed = w.First != nil
	case added && w.First == nil:
		w.First = &span{t, t}
	case w.First != nil && !w.Closed:
		w.First.To = t
	}
}

// ParseState decodes Report.State. It returns nil for "", which begins a new backfill.
func (p *Plan) ParseState(text string) (*State, error) {
	if text == "" {
		return nil, nil
	}
	state := &State{}
	if len(text) > maxStateBytes || json.Unmarshal([]byte(text), state) != nil {
		return nil, errors.New(`invalid parameter "state": pass the state of the previous response, or omit it`)
	}
	if state.Fingerprint != p.Fingerprint("") || len(state.Damage) != len(p.rules) || len(state.Written) != len(p.rules) {
		return nil, errors.New("the rules have changed during the backfill, or differ between the nodes")
	}
	return state, nil
}

// stateAt returns the state with which a slice begins.
func (p *Plan) stateAt(previous *State, start int64) State {
	if previous == nil {
		return State{Fingerprint: p.Fingerprint(""), Start: start, Damage: make([]damage, len(p.rules)), Written: make([]written, len(p.rules))}
	}
	if previous.Next != start { // The time in between may have live results.
		for i := range previous.Damage {
			previous.Damage[i].seal()
		}
	}
	return *previous
}

func (s State) encode() string {
	text, _ := json.Marshal(s) // No field can fail to encode.
	return string(text)
}

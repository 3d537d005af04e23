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
	Start       int64    // Of the first slice.
	Next        int64    // The start of the slice that the state is meant for.
	Damage      []damage // In the order of the rules.
	// Bytes is the encoded size of the deletions in Damage.
	Bytes int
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
	if state.Fingerprint != p.Fingerprint("") || len(state.Damage) != len(p.rules) {
		return nil, errors.New("the rules have changed during the backfill, or differ between the nodes")
	}
	return state, nil
}

// stateAt returns the state with which a slice begins.
func (p *Plan) stateAt(previous *State, start int64) State {
	if previous == nil {
		return State{Fingerprint: p.Fingerprint(""), Start: start, Damage: make([]damage, len(p.rules))}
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

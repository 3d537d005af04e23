// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package attribute

import (
	"encoding/json"
	"fmt"
)

// Source provides the published values of one node. It is implemented by peers.Report,
// peers.Status, cluster.Member and Set.
type Source interface {
	Attributes() Set
}

// Observer is notified of values that cannot be decoded, so that they are logged and counted even
// if the reader falls back to a default. It must be safe for concurrent use.
type Observer interface {
	DecodeFailed(node, name string, err error)
}

// Set holds the encoded attributes and status fields from one node's latest report.
type Set struct {
	// Node is the ID of the node that sent the report. It is only passed on to Observer.
	Node string
	// Values holds the JSON values by name. It must not be modified.
	Values map[string]json.RawMessage
	// Stale is true if the node is unreachable or the report is too old.
	Stale bool
	// Observer may be nil.
	Observer Observer
}

// Attributes returns s, which makes Set a Source.
func (s Set) Attributes() Set { return s }

// Decode unmarshals the named value into the pointer into, whether or not the set is stale. found
// is false if the set lacks the name. After an error, into may be partly filled. Prefer Key.Get and
// Field.Get when the type is known at compile time.
func (s Set) Decode(name string, into any) (found bool, err error) {
	raw, found := s.Values[name]
	if !found {
		return false, nil
	}
	if err := json.Unmarshal(raw, into); err != nil {
		if s.Observer != nil {
			s.Observer.DecodeFailed(s.Node, name, err)
		}
		return true, fmt.Errorf("decode node attribute %q: %w", name, err)
	}
	return true, nil
}

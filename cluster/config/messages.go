// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package config

import (
	"context"
	"errors"
	"fmt"
	"strings"
)

const (
	// MaxRequestBytes limits the JSON of a Request, in which files are encoded as Base64.
	MaxRequestBytes = 2 * MaxBytes
	maxIDBytes      = 64
)

// Service is what the HTTP API needs to serve pushed configuration.
type Service interface {
	// History returns the stored versions, as of a linearizable read.
	History(ctx context.Context) (History, error)
	// Push checks, stores and activates a configuration.
	Push(ctx context.Context, r Request, user string) (Result, error)
	// Compare compares files with the current version, and checks them as Push does.
	Compare(ctx context.Context, files Bundle) (Comparison, error)
	// Override runs files on this node alone, until the next push. It fails if there is a quorum.
	Override(ctx context.Context, files Bundle, user string) (Override, error)
	// CheckOverride makes the checks of Override, and changes nothing.
	CheckOverride(ctx context.Context, files Bundle) (Override, error)
}

// Request asks for a new version, either with Files or with those of the version RollbackTo.
type Request struct {
	// ID is chosen at random by the client. A repeated request creates no second version.
	ID string `json:"id"`
	// Base is the version that the request replaces, or 0 for the first one.
	Base       uint64 `json:"base"`
	Files      Bundle `json:"files,omitempty"`
	RollbackTo uint64 `json:"rollback_to,omitempty"`
}

// Validate returns an error for a request that no cluster accepts.
func (r Request) Validate() error {
	switch {
	case r.ID == "" || len(r.ID) > maxIDBytes:
		return fmt.Errorf("id must have 1 to %d bytes", maxIDBytes)
	case (r.RollbackTo == 0) == (len(r.Files) == 0):
		return errors.New("the request must have either files or rollback_to")
	case r.RollbackTo != 0:
		return nil
	}
	return r.Files.Validate()
}

// State says what a node did with a version.
type State string

// The states of a node.
const (
	Running   State = "running"
	Away      State = "away" // The node is down or catching up, and loads the version by itself.
	Failed    State = "failed"
	UsesFiles State = "uses_files"
)

// NodeResult is the State of a node, with its cause if it is Failed.
type NodeResult struct {
	ID    string `json:"id"`
	State State  `json:"state"`
	Error string `json:"error,omitempty"`
}

// Result is the response to a Request whose files are stored.
type Result struct {
	Version Version `json:"version"`
	// Unchanged is true if the files were already the current version.
	Unchanged bool         `json:"unchanged"`
	Nodes     []NodeResult `json:"nodes"`
	Warnings  []string     `json:"warnings,omitempty"`
}

// In returns the IDs of the nodes in a state.
func (r Result) In(state State) (ids []string) {
	for _, n := range r.Nodes {
		if n.State == state {
			ids = append(ids, n.ID)
		}
	}
	return ids
}

// Err returns an error unless all live nodes run the version.
func (r Result) Err() error {
	var problems []string
	for _, n := range r.Nodes {
		switch n.State {
		case Running, Away:
		case UsesFiles:
			problems = append(problems, fmt.Sprintf("node %s reads its own files, because it runs without --config.source=cluster", n.ID))
		default:
			problems = append(problems, fmt.Sprintf("node %s: %s", n.ID, n.Error))
		}
	}
	if len(problems) == 0 {
		return nil
	}
	return fmt.Errorf("version %d is stored, but not all nodes run it:\n  %s", r.Version.Number, strings.Join(problems, "\n  "))
}

// Comparison says what a push would do.
type Comparison struct {
	// Version is the current version, or 0.
	Version uint64     `json:"version"`
	Files   []FileDiff `json:"files"`
	// Rejection is the error for which the nodes would reject the files, or "".
	Rejection string   `json:"rejection,omitempty"`
	Warnings  []string `json:"warnings,omitempty"`
}

// Override is the response of a node that accepts files without a quorum.
type Override struct {
	Node string `json:"node"`
	// Replaces is the newest version that the node knows. Only its Number is set if the node has
	// nothing but the unpacked files.
	Replaces Version  `json:"replaces"`
	Members  []Member `json:"members"`
	Warnings []string `json:"warnings,omitempty"`
}

// Member is a node of the cluster, as the responding node sees it.
type Member struct {
	ID    string `json:"id"`
	Alive bool   `json:"alive"`
}

// NodeStatus is the value of protocol.PushedConfigField.
type NodeStatus struct {
	// Version is the version that the node runs, or 0.
	Version uint64 `json:"version"`
	// Override is true if the node runs files that were pushed without a quorum in place of Version.
	Override bool `json:"override,omitempty"`
	// Error says why the node does not run the current version.
	Error string `json:"error,omitempty"`
}

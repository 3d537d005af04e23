// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package protocol

import (
	"time"
)

// Island mode, which monitor/island begins and ends.
var (
	// IslandAttr describes a node's current or latest period in island mode.
	IslandAttr = newAttribute[IslandStatus]("island")

	// IslandEndedAttr is when a node left island mode, for as long as it offers its IslandAlerts.
	IslandEndedAttr = newAttribute[time.Time]("island_ended")

	// IslandAlertsCall returns the alerts that monitor/rules offers, or nil if the offer has ended.
	IslandAlertsCall = newHTTPCall[struct{}, *IslandAlerts]("/rules/island", 64<<20)

	// IslandPath returns a node's rule state (GET), or merges one window of its samples (POST).
	IslandPath = newPath("/island", "with POST, parameters term and from", jsonOf[map[string][]byte]())

	// IslandReadPath serves the samples of a node's local store that the cluster lacks.
	IslandReadPath = newPath("/island/read", "parameter last_delete, and a prompb.Query", remoteReadStream)

	// IslandCopiesPath serves the scrapes that an island shares with the other islands.
	IslandCopiesPath = newPath("/island/copies", "parameter after, the position of the previous response", "scrapes, and their position in a header")
)

// IslandStatus is the node attribute that describes a node's island mode.
type IslandStatus struct {
	Since  time.Time `json:"since,omitzero"`  // When the node entered island mode. Zero outside it.
	Store  bool      `json:"store,omitempty"` // Whether the node has a local store.
	Newest time.Time `json:"newest,omitzero"` // Time of the newest sample in the local store.
	// Covers is set if the node scrapes and alerts, in island mode or as part of a cluster that
	// commits. See package trigger for the effect on its peers.
	Covers bool `json:"covers,omitempty"`
	// FailedScrapes counts the failed scrapes since the local store was opened.
	FailedScrapes int64 `json:"failed_scrapes,omitempty"`
	// Oldest is the time of the oldest sample in the local store.
	Oldest time.Time `json:"oldest,omitzero"`
	// MergedFrom is the time from which the samples are merged. Zero before the first window.
	MergedFrom time.Time `json:"merged_from,omitzero"`
	// MergeSteps grows while the node's merge makes progress. Zero without a local store.
	MergeSteps int64 `json:"merge_steps,omitempty"`
	// Unopened is set if the node has started with a local store, and has yet to open it.
	Unopened bool `json:"unopened,omitempty"`
	// Changed is when the samples that the cluster lacks may have last changed. Zero in island mode.
	Changed time.Time `json:"changed,omitzero"`
}

// IsIsland reports whether the node is in island mode.
func (s IslandStatus) IsIsland() bool { return !s.Since.IsZero() }

// HasRejoined is the opposite of IsIsland.
func (s IslandStatus) HasRejoined() bool { return s.Since.IsZero() }

// MayHaveSamples reports whether the node has a local store, opened or not.
func (s IslandStatus) MayHaveSamples() bool { return s.Store || s.Unopened }

// IslandAlerts holds the alerts that a node had when it left island mode.
type IslandAlerts struct {
	Ended time.Time `json:"ended"`
	// LastSent is when the node last sent alerts as an island. It has held back all that fired later.
	LastSent time.Time         `json:"last_sent,omitzero"`
	Alerts   map[string][]byte `json:"alerts"` // By the IDs of kv.RuleAlerts, and encoded like its values.
}

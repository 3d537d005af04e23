// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package snapshot defines the format of a snapshot directory, which contains a manifest, a state
// file, label segments and blocks. It also plans snapshot catch-up, by determining which blocks a
// node must fetch from another node and which it already has (see PlanCatchUp).
package snapshot

import (
	"errors"

	"github.com/prometheus/prometheus/model/exemplar"
	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/fsm/dedup"
	"github.com/deucaliondb/deucalion/fsm/entry"
)

// ErrUnusable means that a snapshot directory is corrupt or was written by a newer version.
var ErrUnusable = errors.New("unusable snapshot")

const (
	// Version is the version of the snapshots that this node writes. The versions added:
	//
	//   - 1: the manifest, the state file and blocks.
	//   - 2: the time range and log position of each block, and recent deletes in the header.
	//   - 3: memtable files for the newest samples (see package storage/memtable).
	//   - 4: HA deduplication state.
	//   - 5: HA deduplication state per metric family.
	//   - 6: label segments, to which the state file and the memtable file refer by series ID.
	Version = 6

	// ManifestName, StateName, LabelsName and BlocksName are the entries of a snapshot directory.
	ManifestName = "manifest.json"
	StateName    = "state"
	LabelsName   = "labels"
	BlocksName   = "blocks"
)

// State is the replicated state at one log index, without the samples.
type State struct {
	Header    Header
	Series    []Series   // Sorted by ID.
	Exemplars []Exemplar // In an order in which the exemplar ring accepts them.
	Metadata  Generations
	Owners    []Owner
	Values    map[string][]byte // The replicated key-value store.
	Pairs     []Pair            // Sorted by ID.
	Elections [][]byte          // Replaces Pairs from log format level 11 on. See package dedup.
	// Pushed is the encoded set of the series whose newest sample a client has written. Digests
	// omit it, because old snapshots lack it.
	Pushed []byte

	// If set, these take the place of Exemplars and Metadata.
	ExemplarSource ExemplarSource
	MetadataSource MetadataSource
	// SeriesSource provides the series for WriteContext and WriteLabels, which ignore Series.
	SeriesSource SeriesSource
}

// Header holds the parts of the replicated state that are stored as JSON: everything except the
// large tables.
type Header struct {
	Index  uint64 `json:"index"`
	Term   uint64 `json:"term"`
	MaxT   int64  `json:"max_time"`
	Cutoff int64  `json:"cutoff"`
	// StoredTo is the timestamp up to which a series may have stored samples that are newer than
	// its LastT, because the series was dropped, samples were imported, or the clocks were set
	// back.
	StoredTo      int64          `json:"drop_horizon"`
	NextID        uint64         `json:"next_series_id"`
	Settings      entry.Settings `json:"settings"`
	Requests      []string       `json:"requests,omitempty"`
	PendingCleans []string       `json:"pending_cleans,omitempty"`
	// Deletes contains every delete with a log index above DeletesSince. DeletesSince is nil in
	// version 1.
	DeletesSince *uint64  `json:"deletes_since,omitempty"`
	Deletes      []Delete `json:"deletes,omitempty"`
	// MetadataSince is the timestamp at which the young generation of metadata was started.
	MetadataSince int64 `json:"metadata_since"`
	// Shipped holds the log position of each remote-write endpoint.
	Shipped map[string]uint64 `json:"shipped,omitempty"`
	// Sum is a running hash of all applied entries. See Terms.
	Sum   uint64 `json:"sum,omitempty"`
	Terms Terms  `json:"terms,omitempty"`
	// StampedTo is the newest timestamp that a node has assigned to a sample from its own clock.
	StampedTo int64 `json:"stamped_to,omitempty"`
	// Replicas are the known HA replicas, and LastReplica is the last replica number assigned.
	Replicas    []dedup.ReplicaInfo `json:"replicas,omitempty"`
	LastReplica dedup.Replica       `json:"last_replica,omitempty"`
}

// Delete is the log index and encoded payload of a delete entry.
type Delete struct {
	Index   uint64 `json:"index"`
	Payload []byte `json:"payload"`
}

// Series is a row of the series table.
type Series struct {
	ID     uint64
	LastT  int64
	Kind   byte
	Labels labels.Labels
}

// Exemplar is an exemplar with the labels of its series.
type Exemplar struct {
	Series labels.Labels
	exemplar.Exemplar
}

// Owner lists the series that belong to one owner. See entry.WriteOptions.
type Owner struct {
	Name   string
	Series []uint64 // Series IDs in ascending order.
}

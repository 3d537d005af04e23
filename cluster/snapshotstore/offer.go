// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package snapshotstore

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"strings"

	"github.com/hashicorp/raft"

	"github.com/deucaliondb/deucalion/cluster/transport"
	"github.com/deucaliondb/deucalion/fsm/snapshot"
	"github.com/deucaliondb/deucalion/internal/durable"
)

const (
	offerVersion = 1
	// maxOffer limits the size of an offer, which a follower buffers in memory. A manifest takes a
	// few hundred bytes per block.
	maxOffer = 64 << 20
)

// errBadOffer is wrapped by every error for an invalid offer.
var errBadOffer = errors.New("bad snapshot offer")

// offer is the payload of Raft's InstallSnapshot RPC. It describes the leader's snapshot instead of
// containing it, and the follower's Fetcher downloads the files that it lacks.
//
// The encoding is one line of JSON, the FSM's manifest, and one line with the CRC-32C of both.
type offer struct {
	Version  uint32 `json:"version"`
	Node     string `json:"node"`     // ID of the node that has the files.
	Snapshot string `json:"snapshot"` // Snapshot ID in that node's store.
	Index    uint64 `json:"index"`    // Raft index of the snapshot.
	Term     uint64 `json:"term"`
	Size     int64  `json:"manifest_bytes"`

	manifest snapshot.Manifest
	raw      []byte
}

// encodeOffer returns the encoded offer for snapshot m on the given node.
func encodeOffer(node string, m raft.SnapshotMeta, manifest []byte) []byte {
	head, err := json.Marshal(offer{
		Version: offerVersion, Node: node, Snapshot: m.ID, Index: m.Index, Term: m.Term, Size: int64(len(manifest)),
	})
	if err != nil {
		panic(err) // Marshaling strings and numbers cannot fail.
	}
	b := append(append(head, '\n'), manifest...)
	return durable.AppendChecksum(b, b)
}

// parseOffer decodes an offer and validates everything that can be checked without its files. Names
// in the offer become local paths, so it rejects any that could escape their directory.
func parseOffer(b []byte) (*offer, error) {
	body, ok := bytes.CutSuffix(b, durable.AppendChecksum(nil, b[:max(0, len(b)-durable.ChecksumLength)]))
	if !ok {
		return nil, fmt.Errorf("%w: wrong checksum", errBadOffer)
	}
	head, manifest, _ := bytes.Cut(body, []byte("\n"))
	o := &offer{raw: b}
	if err := json.Unmarshal(head, o); err != nil {
		return nil, fmt.Errorf("%w: %w", errBadOffer, err)
	}
	var err error
	switch {
	case o.Version != offerVersion:
		return nil, fmt.Errorf("%w: version %d, but this node supports only %d", errBadOffer, o.Version, offerVersion)
	case int64(len(manifest)) != o.Size:
		return nil, fmt.Errorf("%w: manifest has %d bytes, want %d", errBadOffer, len(manifest), o.Size)
	case !transport.ValidID(o.Node):
		return nil, fmt.Errorf("%w: invalid node ID %q", errBadOffer, o.Node)
	}
	id, ok := parseSnapshotID(o.Snapshot)
	if !ok || id.term != o.Term || id.index != o.Index {
		return nil, fmt.Errorf("%w: snapshot ID %q does not match index %d, term %d", errBadOffer, o.Snapshot, o.Index, o.Term)
	}
	if o.manifest, err = snapshot.ParseManifest(manifest); err != nil {
		return nil, fmt.Errorf("%w: %w", errBadOffer, err)
	}
	if err := checkManifest(o.manifest); err != nil {
		return nil, fmt.Errorf("%w: %w", errBadOffer, err)
	}
	return o, nil
}

// same reports whether o and p are identical offers.
func (o *offer) same(p *offer) bool { return p != nil && bytes.Equal(o.raw, p.raw) }

// checkManifest rejects duplicate files and paths that are not plain relative paths within a block.
func checkManifest(m snapshot.Manifest) error {
	seen := make(map[string]bool)
	for _, b := range m.Blocks {
		for _, f := range b.Files {
			name := path.Join(b.ULID.String(), f.Path)
			if seen[name] || !fs.ValidPath(f.Path) || f.Path == "." || strings.HasSuffix(f.Path, transport.PartSuffix) {
				return fmt.Errorf("invalid or duplicate file %q in block %s", f.Path, b.ULID)
			}
			seen[name] = true
		}
	}
	return nil
}

var (
	// ErrFetching is returned to a leader whose offered snapshot has not been downloaded yet. Raft
	// transmits errors as text, so the message must not change.
	ErrFetching = errors.New("the snapshot is being fetched")
	// errInstalled means that the offered snapshot is already installed and the leader missed the
	// response.
	errInstalled = errors.New("the snapshot is already installed")
)

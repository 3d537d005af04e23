// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package snapshots

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"strings"

	"github.com/hashicorp/raft"

	"github.com/deucaliondb/deucalion/cluster/files"
	"github.com/deucaliondb/deucalion/cluster/wire"
	"github.com/deucaliondb/deucalion/fsm/snapshot"
	"github.com/deucaliondb/deucalion/internal/util/durable"
)

const (
	offerVersion = 1
	// maxOffer bounds what a follower holds in memory for an offer; a manifest has some hundred bytes a block.
	maxOffer = 64 << 20
)

// errBadOffer is what every refusal of an offer wraps.
var errBadOffer = errors.New("bad snapshot offer")

// offer is all that Raft's InstallSnapshot carries: which snapshot the leader has, and what is in it. A follower
// fetches what it lacks (Fetcher). On the wire: one line of JSON, the content of the FSM's manifest, one
// line with the CRC-32C of both.
type offer struct {
	Version  uint32 `json:"version"`
	Node     string `json:"node"`     // which has the files
	Snapshot string `json:"snapshot"` // id in that node's store
	Index    uint64 `json:"index"`    // Raft's
	Term     uint64 `json:"term"`
	Size     int64  `json:"manifest_bytes"`

	manifest snapshot.Manifest
	raw      []byte
}

// encodeOffer makes what a follower is told about the snapshot m of a node.
func encodeOffer(node string, m raft.SnapshotMeta, manifest []byte) []byte {
	head, err := json.Marshal(offer{
		Version: offerVersion, Node: node, Snapshot: m.ID, Index: m.Index, Term: m.Term, Size: int64(len(manifest)),
	})
	if err != nil {
		panic(err) // strings and numbers
	}
	b := append(append(head, '\n'), manifest...)
	return durable.AppendSum(b, b)
}

// parseOffer checks everything in an offer that can be checked without its files. Names in it become names on this
// node's disk, so none may lead elsewhere.
func parseOffer(b []byte) (*offer, error) {
	body, ok := bytes.CutSuffix(b, durable.AppendSum(nil, b[:max(0, len(b)-durable.SumLength)]))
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
		return nil, fmt.Errorf("%w: version %d, this node knows %d", errBadOffer, o.Version, offerVersion)
	case int64(len(manifest)) != o.Size:
		return nil, fmt.Errorf("%w: manifest of %d bytes, want %d", errBadOffer, len(manifest), o.Size)
	case !wire.ValidID(o.Node):
		return nil, fmt.Errorf("%w: node %q", errBadOffer, o.Node)
	}
	id, ok := parseSnapshotID(o.Snapshot)
	if !ok || id.term != o.Term || id.index != o.Index {
		return nil, fmt.Errorf("%w: snapshot %q of index %d, term %d", errBadOffer, o.Snapshot, o.Index, o.Term)
	}
	if o.manifest, err = snapshot.ParseManifest(manifest); err != nil {
		return nil, fmt.Errorf("%w: %w", errBadOffer, err)
	}
	if err := checkManifest(o.manifest); err != nil {
		return nil, fmt.Errorf("%w: %w", errBadOffer, err)
	}
	return o, nil
}

// same tells whether p offers the same files under the same name.
func (o *offer) same(p *offer) bool { return p != nil && bytes.Equal(o.raw, p.raw) }

// checkManifest refuses names that are not plain ones below a block's directory, and what is there twice.
func checkManifest(m snapshot.Manifest) error {
	seen := make(map[string]bool)
	for _, b := range m.Blocks {
		for _, f := range b.Files {
			name := path.Join(b.ULID.String(), f.Path)
			if seen[name] || !fs.ValidPath(f.Path) || f.Path == "." || strings.HasSuffix(f.Path, files.PartSuffix) {
				return fmt.Errorf("file %q of block %s", f.Path, b.ULID)
			}
			seen[name] = true
		}
	}
	return nil
}

// snapshotID is what the name of a snapshot says.
type snapshotID struct {
	term, index uint64
	msec        int64
}

func (id snapshotID) String() string { return fmt.Sprintf("%d-%d-%d", id.term, id.index, id.msec) }

func parseSnapshotID(s string) (id snapshotID, ok bool) {
	_, err := fmt.Sscanf(s, "%d-%d-%d", &id.term, &id.index, &id.msec)
	return id, err == nil && id.String() == s
}

// indexOf is the index of a snapshot, by the name of its directory; 0 if that is of something else.
func indexOf(name string) uint64 {
	id, ok := parseSnapshotID(strings.TrimSuffix(name, durable.DamagedSuffix))
	if !ok {
		return 0
	}
	return id.index
}

// reader is what Store.Open returns. The FSM takes the files in dir by hard link; a follower that
// is too far behind reads the offer.
type reader struct {
	*bytes.Reader // the offer
	dir           string
	unpin         func() error
}

// Close unpins the snapshot. It may be called again.
func (r *reader) Close() error { return r.unpin() }

// Dir returns where the files of a snapshot are that Raft has opened.
func Dir(rc io.ReadCloser) (string, error) {
	for {
		switch r := rc.(type) {
		case *reader:
			return r.dir, nil
		case raft.ReadCloserWrapper:
			rc = r.WrappedReadCloser()
		default:
			return "", fmt.Errorf("cannot restore from a %T", rc)
		}
	}
}

var (
	// ErrFetching is the answer to a leader whose snapshot is not here yet. Its text travels through Raft.
	ErrFetching = errors.New("the snapshot is being fetched")
	// errInstalled: what a leader offers has been installed; it has not got the answer.
	errInstalled = errors.New("the snapshot is installed")
)

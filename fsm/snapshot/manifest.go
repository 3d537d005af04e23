// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package snapshot

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/storage/blocks"
)

// Manifest lists all files of a snapshot directory with their checksums. It is written last, as one
// line of JSON followed by a line with the CRC-32C of the JSON in hex.
type Manifest struct {
	Version uint32         `json:"version"`
	Index   uint64         `json:"index"`
	Term    uint64         `json:"term"`
	State   blocks.File    `json:"state"`
	Labels  []Segment      `json:"labels,omitempty"` // In the order of their series IDs.
	Blocks  []blocks.Files `json:"blocks"`
	// Clean requests a tombstone cleanup after the snapshot is restored. See CatchUp.Assemble.
	Clean bool `json:"clean,omitempty"`
	// CatchUp is nil in old manifests. Read it with CatchUpState.
	CatchUp *CatchUpState `json:"catch_up,omitempty"`
}

// CatchUpState holds what a catch-up must know about a node's blocks, and the log does not determine.
// A node passes it on from the snapshot that it has restored to those that it takes.
type CatchUpState struct {
	// SuspectUpTo is the log index up to which a block may have samples regardless of its position.
	// See CatchUp.trustsPosition.
	SuspectUpTo uint64 `json:"suspect_up_to,omitempty"`
	// LastCleanup is an upper bound for the log index of the latest tombstone cleanup.
	LastCleanup uint64 `json:"last_cleanup,omitempty"`
	// Unchecked is the time range that a catch-up has assembled, and that no consistency check has
	// found equal since. It is nil if there is none.
	Unchecked *entry.TimeRange `json:"unchecked,omitempty"`
}

// Bytes returns the total size of the files in the manifest.
func (m Manifest) Bytes() int64 { return m.TableBytes() + blocks.TotalBytes(m.Blocks) }

// TableFiles returns the files outside the blocks: the state file and the label segments.
func (m Manifest) TableFiles() []blocks.File {
	all := []blocks.File{m.State}
	for _, x := range m.Labels {
		all = append(all, x.File)
	}
	return all
}

// TableBytes returns the total size of TableFiles.
func (m Manifest) TableBytes() int64 { return blocks.Files{Files: m.TableFiles()}.Bytes() }

// ParseManifest verifies and decodes the content of a manifest file.
func ParseManifest(b []byte) (Manifest, error) {
	body, sum, ok := bytes.Cut(b, []byte("\n"))
	if !ok || !bytes.Equal(sum, durable.AppendChecksum(nil, body)) {
		return Manifest{}, fmt.Errorf("%w: %s does not match its checksum", ErrUnusable, ManifestName)
	}
	var m Manifest
	if err := json.Unmarshal(body, &m); err != nil {
		return Manifest{}, fmt.Errorf("%w: %s: %w", ErrUnusable, ManifestName, err)
	}
	if m.Version < 1 || m.Version > Version {
		return Manifest{}, fmt.Errorf("%w, %w: %s has format version %d; this node supports versions 1 to %d and must be upgraded",
			ErrUnusable, entry.ErrNewer, ManifestName, m.Version, Version)
	}
	if m.State.Path != StateName {
		return Manifest{}, fmt.Errorf("%w: state file is named %q", ErrUnusable, m.State.Path)
	}
	return m, m.checkPaths()
}

// checkPaths rejects paths that escape their directory, because the manifest may come from another
// node.
func (m Manifest) checkPaths() error {
	for _, x := range m.Labels {
		if !segmentPath.MatchString(x.Path) || x.Series < 0 || int64(x.Series) > x.Size {
			return fmt.Errorf("%w: label segment %q of %d bytes and %d series", ErrUnusable, x.Path, x.Size, x.Series)
		}
	}
	for _, b := range m.Blocks {
		for _, f := range b.Files {
			if !filepath.IsLocal(filepath.FromSlash(f.Path)) || f.Size < 0 {
				return fmt.Errorf("%w: block file %q of %d bytes", ErrUnusable, f.Path, f.Size)
			}
		}
	}
	return nil
}

// ReadManifest reads the manifest of the snapshot in dir. It does not verify the other files.
func ReadManifest(dir string) (Manifest, error) {
	name := filepath.Join(dir, ManifestName)
	b, err := os.ReadFile(name)
	if err != nil {
		return Manifest{}, unusable(err)
	}
	m, err := ParseManifest(b)
	if err != nil {
		return Manifest{}, fmt.Errorf("%s: %w", name, err)
	}
	return m, nil
}

// Write writes the manifest file in dir and syncs it.
func (m Manifest) Write(dir string) error {
	b, err := json.Marshal(m)
	if err != nil {
		return err
	}
	return durable.WriteFile(filepath.Join(dir, ManifestName), durable.AppendChecksum(append(b, '\n'), b))
}

// unusable wraps err in ErrUnusable if it indicates a corrupt or missing file. Other OS errors are
// returned unchanged, because the snapshot may be intact.
func unusable(err error) error {
	if durable.IsSystemError(err) {
		return err
	}
	return fmt.Errorf("%w: %w", ErrUnusable, err)
}

// Verify checks that the snapshot in dir is usable and returns its manifest. It verifies the
// checksums of the manifest, the state file, the label segments and the block indexes. For chunk
// segments it only checks the size, unless full is set (see blocks.Files.Check). If sums is not nil,
// it caches checksums across calls. The error names the offending file.
func Verify(dir string, full bool, sums blocks.Sums) (Manifest, error) {
	m, err := verifyTables(dir)
	if err != nil {
		return Manifest{}, err
	}
	for _, f := range m.Blocks {
		if err := f.Check(filepath.Join(dir, BlocksName), full, sums); err != nil {
			return Manifest{}, unusable(err)
		}
	}
	return m, nil
}

// verifyTables verifies everything in a snapshot except the blocks, and returns its manifest.
func verifyTables(dir string) (Manifest, error) {
	m, err := ReadManifest(dir)
	if err != nil {
		return Manifest{}, err
	}
	for _, x := range m.TableFiles() {
		if err := x.CheckFile(dir); err != nil {
			return Manifest{}, unusable(err)
		}
	}
	return m, nil
}

// Verifier returns a function that calls Verify with a shared checksum cache, so that a file that
// is hard-linked into several snapshots is only read once.
func Verifier(full bool) func(dir string) error {
	sums := blocks.Sums{}
	return func(dir string) error {
		_, err := Verify(dir, full, sums)
		return err
	}
}

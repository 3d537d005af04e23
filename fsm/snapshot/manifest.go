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
	"github.com/deucaliondb/deucalion/internal/testkit/plant"
	"github.com/deucaliondb/deucalion/internal/util/durable"
	"github.com/deucaliondb/deucalion/storage/blocks"
)

// Manifest describes a snapshot directory: all its files with their checksums. It
// is written last, as one line of JSON and one line with its CRC-32C in hex.
type Manifest struct {
	Version uint32         `json:"version"`
	Index   uint64         `json:"index"`
	Term    uint64         `json:"term"`
	State   blocks.File    `json:"state"`
	Blocks  []blocks.Files `json:"blocks"`
	// Clean tells that who restores it shall rewrite the blocks with deleted samples, see CatchUp.Assemble.
	Clean bool `json:"clean,omitempty"`
}

// Bytes is the size of all files that the manifest lists.
func (m Manifest) Bytes() int64 { return m.State.Size + blocks.TotalBytes(m.Blocks) }

// ParseManifest checks and decodes the content of a manifest file.
func ParseManifest(b []byte) (Manifest, error) {
	body, sum, ok := bytes.Cut(b, []byte("\n"))
	if !ok || !bytes.Equal(sum, durable.AppendSum(nil, body)) && !plant.IgnoreChecksum {
		return Manifest{}, fmt.Errorf("%w: %s does not match its checksum", ErrUnusable, ManifestName)
	}
	var m Manifest
	if err := json.Unmarshal(body, &m); err != nil {
		return Manifest{}, fmt.Errorf("%w: %s: %w", ErrUnusable, ManifestName, err)
	}
	if m.Version < 1 || m.Version > Version {
		return Manifest{}, fmt.Errorf("%w, %w: %s has format version %d, this node knows 1 to %d and must be upgraded",
			ErrUnusable, entry.ErrNewer, ManifestName, m.Version, Version)
	}
	if m.State.Path != StateName {
		return Manifest{}, fmt.Errorf("%w: state file is named %q", ErrUnusable, m.State.Path)
	}
	return m, m.checkPaths()
}

// checkPaths keeps a manifest of another node from naming files elsewhere.
func (m Manifest) checkPaths() error {
	for _, b := range m.Blocks {
		for _, f := range b.Files {
			if !filepath.IsLocal(filepath.FromSlash(f.Path)) || f.Size < 0 {
				return fmt.Errorf("%w: block file %q of %d bytes", ErrUnusable, f.Path, f.Size)
			}
		}
	}
	return nil
}

// ReadManifest reads the manifest of the snapshot in dir, and no other file.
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

// Write makes the manifest file in dir and syncs it.
func (m Manifest) Write(dir string) error {
	b, err := json.Marshal(m)
	if err != nil {
		return err
	}
	return durable.WriteFile(filepath.Join(dir, ManifestName), durable.AppendSum(append(b, '\n'), b))
}

// unusable makes an error that tells of a wrong file an ErrUnusable. One of the system does not: the snapshot may be good.
func unusable(err error) error {
	if durable.Refused(err) {
		return err
	}
	return fmt.Errorf("%w: %w", ErrUnusable, err)
}

// Verify checks that the snapshot in dir can be used, and returns its manifest. The
// manifest, the state and the blocks' indexes are compared with their checksums, chunk
// segments by size only unless full is set (see blocks.Files.Check). A file that
// sums knows is not read again; sums may be nil. The error names the file.
func Verify(dir string, full bool, sums blocks.Sums) (Manifest, error) {
	m, err := ReadManifest(dir)
	if err != nil {
		return Manifest{}, err
	}
	if err := m.State.CheckFile(dir); err != nil {
		return Manifest{}, unusable(err)
	}
	for _, f := range m.Blocks {
		if err := f.Check(filepath.Join(dir, BlocksName), full, sums); err != nil {
			return Manifest{}, unusable(err)
		}
	}
	return m, nil
}

// Verifier returns a function that checks snapshots, see Verify. It reads a file that is in more than one of them once.
func Verifier(full bool) func(dir string) error {
	sums := blocks.Sums{}
	return func(dir string) error {
		_, err := Verify(dir, full, sums)
		return err
	}
}

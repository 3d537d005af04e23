// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package recovery

import (
	"cmp"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/oklog/ulid/v2"

	"github.com/deucaliondb/deucalion/cluster/snapshotstore"
	"github.com/deucaliondb/deucalion/fsm/snapshot"
	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/storage/blocks"
)

// copies holds all directories of one block. In a file copy of a running node, each of them may lack
// any of its files.
type copies struct {
	// listed has the ULID and the log position, and the rest if a manifest lists the block.
	listed blocks.Files
	dirs   []string
}

// takeInventory finds the blocks in all folders that can hold replicated samples, and the snapshots
// that have a manifest but only a temporary name. User snapshots and earlier recoveries are left out,
// because they keep deleted samples on purpose.
func (d *DataDir) takeInventory() error {
	d.inventory = map[ulid.ULID]*copies{}
	for _, root := range []string{"live", snapshotstore.LeftoverName, "imports", "snapshots-raft"} {
		err := filepath.WalkDir(filepath.Join(d.dir, root), func(path string, e fs.DirEntry, err error) error {
			switch {
			case err != nil:
				return unlessLoss(err)
			case e.Name() == snapshot.ManifestName:
				return d.addManifest(filepath.Dir(path))
			case !e.IsDir():
			case path == d.scratch, strings.HasSuffix(path, ".upload"):
				return fs.SkipDir
			default:
				d.addIfBlock(path)
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	slices.SortStableFunc(d.snapshots, func(a, b snapshotstore.Found) int { return cmp.Compare(a.Index, b.Index) })
	return nil
}

func (d *DataDir) copiesOf(id ulid.ULID) *copies {
	if d.inventory[id] == nil {
		d.inventory[id] = &copies{listed: blocks.Files{ULID: id}}
	}
	return d.inventory[id]
}

func (d *DataDir) addIfBlock(dir string) {
	name := filepath.Base(dir)
	id, err := ulid.ParseStrict(name[:min(len(name), ulid.EncodedSize)])
	if err != nil {
		return
	}
	text, _ := os.ReadFile(filepath.Join(dir, "..", "index")) // Only an applied import has this file.
	importIndex, _ := strconv.ParseUint(string(text), 10, 64)
	c := d.copiesOf(id)
	c.dirs = append(c.dirs, dir)
	c.listed.Pos = max(c.listed.Pos, blocks.ReadPosition(dir), importIndex)
}

func (d *DataDir) addManifest(dir string) error {
	m, err := snapshot.ReadManifest(dir)
	if err != nil {
		return unlessLoss(err)
	}
	for _, f := range m.Blocks {
		c := d.copiesOf(f.ULID)
		f.Pos = max(f.Pos, c.listed.Pos)
		c.listed = f
	}
	name := filepath.Base(filepath.Dir(dir))
	isTemporary := strings.Contains(name, durable.TmpSuffix)
	isDiverged := strings.Contains(name, snapshotstore.DivergedSuffix)
	if !isTemporary || isDiverged {
		return nil
	}
	info, err := os.Stat(dir)
	if err == nil {
		d.snapshots = append(d.snapshots, snapshotstore.Found{Dir: dir, Index: m.Index, Term: m.Term, Taken: info.ModTime()})
	}
	return err
}

var errNoIntactCopy = errors.New("no intact copy")

// reassemble puts the block f together from any files that have the checksums in its manifest.
func (d *DataDir) reassemble(f blocks.Files) (block, error) {
	parent, err := os.MkdirTemp(d.scratch, "reassembled")
	if err != nil {
		return block{}, err
	}
	b, dirs := block{f, f.Dir(parent)}, d.copiesOf(f.ULID).dirs
	for _, file := range f.Files {
		i := slices.IndexFunc(dirs, func(dir string) bool { return file.CheckFile(dir) == nil })
		if i < 0 {
			return b, errNoIntactCopy
		}
		if err := durable.Link(filepath.Join(dirs[i], file.Path), filepath.Join(b.dir, file.Path)); err != nil {
			return b, err
		}
	}
	return b, nil
}

// longestFiles returns the path of the longest copy of each immutable file, by its name in the block.
func (c *copies) longestFiles() map[string]string {
	paths, sizes := map[string]string{}, map[string]int64{}
	for _, dir := range c.dirs {
		segments, _ := fs.Glob(os.DirFS(dir), "chunks/[0-9]*") // Only fails for a malformed pattern.
		for _, name := range append(segments, "index", "meta.json") {
			path := filepath.Join(dir, name)
			info, err := os.Stat(path)
			if err == nil && info.Size() > sizes[name] {
				paths[name], sizes[name] = path, info.Size()
			}
		}
	}
	return paths
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package recovery

import (
	"bufio"
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"syscall"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/tsdb/tombstones"

	"github.com/deucaliondb/deucalion/cluster/snapshotstore"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/snapshot"
	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/internal/progress"
	"github.com/deucaliondb/deucalion/storage/blocks"
	"github.com/deucaliondb/deucalion/storage/memtable"
)

// isLoss reports whether err means that data is gone. Other errors, such as missing permissions or
// a newer format, have a remedy and must not cost any data.
func isLoss(err error) bool {
	badSector := errors.Is(err, syscall.EIO) && !errors.Is(durable.MarkWriteFailure(err), durable.ErrWrite)
	return badSector || err != nil && !durable.IsSystemError(err) && !errors.Is(err, entry.ErrNewer)
}

// source is a snapshot whose files have been checked.
type source struct {
	snapshotstore.Found
	manifest    snapshot.Manifest
	hasManifest bool
	hasState    bool            // Whether the state file is complete, and the labels of its series are readable.
	state       *snapshot.State // See readState.
	reassembled bool            // Whether an intact block has files from outside the snapshot.
	badLabels   bool            // Whether a label segment is corrupt. Its second copy may be intact.
	intact      []block
	suspect     []blocks.Files // Corrupt, or without Files if the manifest is lost.
}

// block is a readable block or memtable file.
type block struct {
	blocks.Files
	dir string
}

func (s *source) isIntact() bool {
	return s.hasManifest && s.hasState && !s.reassembled && !s.badLabels && len(s.suspect) == 0
}

func (s *source) blocksDir() string { return filepath.Join(s.Dir, snapshot.BlocksName) }

// inspect verifies every byte of a snapshot.
func (d *DataDir) inspect(ctx context.Context, found snapshotstore.Found, sums blocks.Sums) (s *source, failed error) {
	passed := func(err error) bool {
		if isLoss(err) {
			d.corrupt("%v", err)
		} else if failed == nil {
			failed = err
		}
		return err == nil
	}
	m, err := snapshot.ReadManifest(found.Dir)
	s = &source{Found: found, manifest: m, hasManifest: passed(err)}
	if !s.hasManifest {
		es, err := os.ReadDir(s.blocksDir())
		passed(err)
		for _, e := range es {
			id, err := ulid.ParseStrict(e.Name())
			// Other blocks may lack their tombstones, so they are left to addUnlisted.
			if err == nil && d.copiesOf(id).longestFiles()["index"] == "" {
				s.suspect = append(s.suspect, blocks.Files{ULID: id, Pos: s.Index})
			}
		}
		return s, failed
	}
	s.hasState = passed(m.State.CheckFile(s.Dir))
	for _, x := range m.Labels {
		s.badLabels = !passed(x.CheckFile(s.Dir)) || s.badLabels
	}
	step := progress.Begin(ctx, "Verifying the snapshot at index "+strconv.FormatUint(s.Index, 10), blocks.TotalBytes(m.Blocks), progress.Bytes)
	defer step.End()
	for _, f := range m.Blocks {
		err := f.CheckAll(ctx, s.blocksDir(), sums)
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}
		step.Add(f.Bytes())
		if passed(err) {
			s.intact = append(s.intact, block{f, f.Dir(s.blocksDir())})
			continue
		}
		b, err := d.reassemble(f)
		switch {
		case isLoss(err):
			s.suspect = append(s.suspect, f)
		case err != nil:
			return nil, err
		default:
			s.intact, s.reassembled = append(s.intact, b), true
		}
	}
	return s, failed
}

// readState returns the readable part of the state file, or nil if there is none.
func (s *source) readState() (*snapshot.State, error) {
	name, size := filepath.Join(s.Dir, snapshot.StateName), s.manifest.State.Size
	file, err := os.Open(name)
	if err != nil {
		return nil, unlessLoss(err)
	}
	defer file.Close()
	if !s.hasState {
		if size, _, err = writtenPrefix(name, size); err != nil {
			return nil, unlessLoss(err)
		}
	}
	var series []snapshot.Series
	state, whole, err := snapshot.ReadPartialState(file, size, func(x snapshot.Series) { series = append(series, x) })
	if state == nil || state.Header.Index != s.Index {
		return nil, unlessLoss(err)
	}
	if err := unlessLoss(err); err != nil {
		return nil, err
	}
	state.Series, err = s.withLabels(series)
	s.hasState = whole && len(state.Series) == len(series)
	return state, err
}

func unlessLoss(err error) error {
	if isLoss(err) {
		return nil
	}
	return err
}

// pageSize is the unit in which a file system loses unsynced writes.
const pageSize = 4096

// writtenPrefix returns how many leading bytes of a state or memtable file can be used without a
// matching checksum. want is the size in the manifest, or 0 if the manifest is lost.
//
// A power cut truncates a file or leaves pages of zeros, and the bytes before that are intact. Any
// other mismatch cannot be located, because these files have no internal checksums. No byte is used
// then, since wrong samples are worse than missing ones.
func writtenPrefix(name string, want int64) (size int64, whole bool, _ error) {
	file, err := os.Open(name)
	if err != nil {
		return 0, false, err
	}
	defer file.Close()
	r := bufio.NewReader(file)
	var zeros int64
	for ; zeros < pageSize; size++ {
		b, err := r.ReadByte()
		switch {
		case err == nil && b == 0:
			zeros++
		case err == nil:
			zeros = 0
		case !errors.Is(err, io.EOF):
			return 0, false, err
		case want == 0:
			return size, true, nil
		case size < want:
			return size - zeros, false, nil
		default:
			return 0, false, nil
		}
	}
	return size - zeros, false, nil
}

// readableBlocks returns the readable samples of s, and the time ranges of the others.
func (r *replay) readableBlocks(ctx context.Context, s *source) (all []block, lost tombstones.Intervals, _ error) {
	for _, b := range s.intact {
		r.used[b.ULID] = true
		if b.IsMemtable() {
			var unlabeled tombstones.Intervals
			var err error
			if b, unlabeled, err = r.copyMemtable(ctx, s, b); err != nil {
				return nil, nil, err
			}
			lost = union(lost, unlabeled)
		}
		all = append(all, b)
	}
	if !s.hasManifest {
		lost = lost.Add(allTime) // Any number of blocks may be missing.
	}
	var isolated tombstones.Intervals
	r.lostChunks, r.mostlyKept = 0, nil
	step := progress.Begin(ctx, "Salvaging corrupt blocks", int64(len(s.suspect)), "blocks")
	defer step.End()
	for _, f := range s.suspect {
		b := block{f, f.Dir(s.blocksDir())}
		var loss chunkLoss
		_, err := os.Stat(filepath.Join(b.dir, blocks.MemtableName))
		switch {
		case err == nil || f.IsMemtable():
			b, loss.span, err = r.salvageMemtable(ctx, s, b)
		case s.hasManifest:
			b, loss, err = r.salvageBlock(ctx, b)
		default:
			continue
		}
		switch {
		case isLoss(err):
			if !f.IsMemtable() {
				r.corrupt("no part of block %s is usable: %v", f.Dir(s.blocksDir()), err)
			}
			loss = chunkLoss{span: tombstones.Intervals{timeRange(f)}}
		case err != nil:
			return nil, nil, err
		default:
			all, r.used[f.ULID] = append(all, b), true
		}
		step.Add(1)
		r.lostChunks += loss.chunks
		if loss.isIsolated() {
			isolated = union(isolated, loss.span)
		} else {
			lost = union(lost, loss.span)
		}
	}
	for _, span := range isolated {
		if len(intersect(lost, span)) == 0 {
			r.mostlyKept = r.mostlyKept.Add(span)
		}
	}
	return all, union(lost, isolated), nil
}

var errNoSamples = errors.New("no readable samples")

// salvageMemtable returns a copy of the readable part of the corrupt memtable file b.
func (r *replay) salvageMemtable(ctx context.Context, s *source, b block) (block, tombstones.Intervals, error) {
	whole := tombstones.Intervals{timeRange(b.Files)}
	b, lost, err := shortenMemtable(b)
	if err != nil {
		return b, nil, err
	}
	b, unlabeled, err := r.copyMemtable(ctx, s, b)
	if len(unlabeled) > 0 {
		lost = whole
	}
	return b, lost, err
}

// shortenMemtable shortens the memtable file b to its complete sections, without changing the file.
func shortenMemtable(b block) (_ block, lost tombstones.Intervals, _ error) {
	name := filepath.Join(b.dir, blocks.MemtableName)
	size, whole, err := writtenPrefix(name, b.Bytes())
	if err != nil {
		return b, nil, err
	}
	file, err := os.Open(name)
	if err != nil {
		return b, nil, err
	}
	defer file.Close()
	var end int64
	mint, maxt := allTime.Maxt, allTime.Mint
	keep := func(section *memtable.Table) (err error) {
		if !section.Empty() {
			from, to := section.Bounds()
			mint, maxt = min(mint, from), max(maxt, to)
			end, err = file.Seek(0, io.SeekCurrent)
		}
		return err
	}
	last, err := memtable.ReadWithOptions(file, size, memtable.ReadOptions{LabelsOf: placeholderLabels, Spill: keep, MaxBytes: -1})
	if err == nil {
		err = keep(last)
	}
	if err != nil || !whole {
		lost = tombstones.Intervals{timeRange(b.Files)}
	}
	if err = unlessLoss(err); err == nil && end == 0 {
		err = errNoSamples
	}
	b.MinTime, b.MaxTime = mint, maxt+1
	b.Files.Files = []blocks.File{{Path: blocks.MemtableName, Size: end}}
	return b, lost, err
}

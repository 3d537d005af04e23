// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package snapshot

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"github.com/deucaliondb/deucalion/fsm/kv"
	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/internal/progress"
)

const (
	// segmentSeries is the maximum number of series in a segment.
	segmentSeries = 1 << 17
	// A segment is rewritten once it has a dropped series for every droppedDivisor live ones.
	droppedDivisor = 4
	// maxDroppedAge is the age, in milliseconds, from which a segment may not list any dropped
	// series. Their labels would otherwise outlive the retention.
	maxDroppedAge = int64(24 * time.Hour / time.Millisecond)
)

// Previous is an earlier snapshot whose segments WriteLabels may link.
type Previous struct {
	// Dir may be "", corrupt or even from another cluster.
	Dir string
	// Own lists segments that were written from the same series table, or loaded into it. Their
	// checksums are enough. All others are compared with the series before they are linked.
	Own []Segment
	// OnCorrupt, if set, is called for each of Own that is written again because it is corrupt, or
	// because the disk cannot read it.
	OnCorrupt func(name string, err error)
}

// WriteLabels durably stores the labels of s.SeriesSource as segments in the snapshot directory dir.
// It hard-links the segments of the previous snapshot that are still useful, and writes the others.
func (s *State) WriteLabels(ctx context.Context, dir string, previous Previous) ([]Segment, error) {
	if err := os.Mkdir(filepath.Join(dir, LabelsName), 0o777); err != nil {
		return nil, err
	}
	var all []Segment
	for _, p := range s.planSegments(ctx, previous) {
		if p.reuse != nil {
			if err := linkSegment(previous.Dir, dir, *p.reuse); err != nil {
				return nil, err
			}
			all = append(all, *p.reuse)
			continue
		}
		written, err := s.writeSegments(ctx, dir, p)
		if err != nil {
			return nil, err
		}
		all = append(all, written...)
	}
	return all, durable.SyncDir(filepath.Join(dir, LabelsName))
}

// linkSegment links both copies of a segment with their names swapped. See spareSuffix.
func linkSegment(from, to string, x Segment) error {
	from, to = filepath.Join(from, x.Path), filepath.Join(to, x.Path)
	return errors.Join(durable.Link(from+spareSuffix, to), durable.Link(from, to+spareSuffix))
}

// part is a range of the series table in the plan for a snapshot.
type part struct {
	firstID uint64
	series  int
	reuse   *Segment // If nil, the labels must be written.
}

// appendPart appends p to a plan. It merges p with each small predecessor that is not much larger.
// So there are few small segments, and a series is rewritten only a logarithmic number of times.
func appendPart(plan []part, p part) []part {
	if p.series == 0 {
		return plan
	}
	for len(plan) > 0 {
		before := plan[len(plan)-1]
		if before.series >= segmentSeries/2 || before.series > 2*p.series {
			break
		}
		plan = plan[:len(plan)-1]
		p = part{firstID: before.firstID, series: before.series + p.series}
	}
	return append(plan, p)
}

// planSegments divides all series into parts, in the order of their IDs.
func (s *State) planSegments(ctx context.Context, previous Previous) (plan []part) {
	var old Manifest
	if previous.Dir != "" {
		old, _ = ReadManifest(previous.Dir) // Without it, all labels are written.
	}
	var next uint64 // The first ID that is not in the plan.
	for _, x := range old.Labels {
		if progress.Advance(ctx) != nil {
			break
		}
		isOwn := slices.Contains(previous.Own, x)
		c, err := s.checkSegment(previous.Dir, x, isOwn)
		// A snapshot from another node has no spare copies.
		isDamage := !durable.IsSystemError(err) || errors.Is(err, syscall.EIO)
		isCorrupt := isOwn && err != nil && !errors.Is(err, fs.ErrNotExist) && isDamage
		if isCorrupt && previous.OnCorrupt != nil {
			previous.OnCorrupt(filepath.Join(previous.Dir, x.Path), err)
		}
		if err != nil || c.firstID < next || !s.isWorthKeeping(x, c) {
			continue
		}
		plan = appendPart(plan, s.partBetween(next, c.firstID))
		plan = appendPart(plan, part{firstID: c.firstID, series: c.live, reuse: &x})
		next = c.lastID + 1
	}
	return appendPart(plan, s.partBetween(next, math.MaxUint64))
}

// partBetween returns the part for the series whose IDs are in [from, to).
func (s *State) partBetween(from, to uint64) part {
	p := part{firstID: from}
	for x := range s.SeriesSource.From(from) {
		if x.ID >= to {
			break
		}
		p.series++
	}
	return p
}

func (s *State) isWorthKeeping(x Segment, c segmentContent) bool {
	mayHaveDeleted := s.lastRemoval() > x.Index
	isOld := s.Header.MaxT > x.MaxT+maxDroppedAge
	isSparse := c.dropped > c.live/droppedDivisor
	return c.dropped == 0 || !mayHaveDeleted && !isOld && !isSparse
}

// lastRemoval returns an upper bound for the log index of the latest delete or erasure.
func (s *State) lastRemoval() uint64 {
	index, _, _ := kv.LastErasure.Get(kv.Snapshot(s.Values))
	if since := s.Header.DeletesSince; since != nil {
		index = max(index, *since)
	}
	if deletes := s.Header.Deletes; len(deletes) > 0 {
		index = max(index, deletes[len(deletes)-1].Index)
	}
	return index
}

// writeSegments writes the series of p to segments of about equal size.
func (s *State) writeSegments(ctx context.Context, dir string, p part) (all []Segment, _ error) {
	for left := (p.series + segmentSeries - 1) / segmentSeries; left > 0; left-- {
		if err := progress.Advance(ctx); err != nil {
			return nil, err
		}
		series := p.series / left
		x, lastID, err := s.writeSegment(dir, p.firstID, series)
		if err != nil {
			return nil, err
		}
		all = append(all, x)
		p = part{firstID: lastID + 1, series: p.series - series}
	}
	return all, nil
}

// writeSegment writes both copies of a segment with the given number of series, from firstID on.
func (s *State) writeSegment(dir string, firstID uint64, series int) (x Segment, lastID uint64, _ error) {
	x.Series, x.Index, x.MaxT = series, s.Header.Index, s.Header.MaxT
	for first := range s.SeriesSource.From(firstID) {
		x.Path = fmt.Sprintf("%s/%d-%d", LabelsName, x.Index, first.ID)
		break
	}
	file, err := durable.Create(filepath.Join(dir, x.Path))
	if err != nil {
		return x, 0, err
	}
	defer file.Discard()
	spare, err := durable.Create(file.Name() + spareSuffix)
	if err != nil {
		return x, 0, err
	}
	defer spare.Discard()
	sum := crc32.New(durable.Castagnoli)
	w := bufio.NewWriterSize(io.MultiWriter(file, spare, sum), 256<<10)
	var e frameEncoder
	for next := range s.SeriesSource.From(firstID) {
		e.add(next.ID, next.Labels)
		series--
		if series == 0 || e.isFull() {
			frame := e.finish()
			x.Size += int64(len(frame))
			_, _ = w.Write(frame) // Flush returns the error.
		}
		if series == 0 {
			break
		}
	}
	if err := w.Flush(); err != nil {
		return x, 0, err
	}
	x.CRC32C = sum.Sum32()
	return x, e.id, errors.Join(file.Close(), spare.Close())
}

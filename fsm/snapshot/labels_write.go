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
	"math"
	"os"
	"path/filepath"
	"time"

	"github.com/deucaliondb/deucalion/internal/coordination/kv"
	"github.com/deucaliondb/deucalion/internal/util/durable"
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

// WriteLabels durably stores the labels of s.SeriesSource as segments in the snapshot directory dir.
// It hard-links the segments of the snapshot in the directory previous that are still useful, and
// writes the others. previous may be "", corrupt or even from another cluster, because a segment is
// only linked after it has been compared with the series.
func (s *State) WriteLabels(ctx context.Context, dir, previous string) ([]Segment, error) {
	if err := os.Mkdir(filepath.Join(dir, LabelsName), 0o777); err != nil {
		return nil, err
	}
	var all []Segment
	for _, p := range s.planSegments(ctx, previous) {
		if p.reuse != nil {
			if err := linkSegment(previous, dir, *p.reuse); err != nil {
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
func (s *State) planSegments(ctx context.Context, previous string) (plan []part) {
	var old Manifest
	if previous != "" {
		old, _ = ReadManifest(previous) // Without it, all labels are written.
	}
	var next uint64 // The first ID that is not in the plan.
	for _, x := range old.Labels {
		if ctx.Err() != nil {
			break
		}
		c, err := s.compareSegment(previous, x)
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

// segmentContent describes the series of a segment.
type segmentContent struct {
	firstID, lastID uint64
	live, dropped   int
}

var errSegmentDiffers = errors.New("the segment differs from the series table")

// compareSegment reads the copy of x on which the next snapshot would depend. It returns an error
// unless that copy is intact, and has the labels of every series in its range of IDs.
func (s *State) compareSegment(dir string, x Segment) (c segmentContent, _ error) {
	name := filepath.Join(dir, x.Path)
	if _, err := os.Stat(name); err != nil { // Both copies must exist to be linked.
		return c, err
	}
	file, err := os.Open(name + spareSuffix)
	if err != nil {
		return c, err
	}
	defer file.Close()
	sum := crc32.New(durable.Castagnoli)
	cursor := segmentCursor{frames: newFrameScanner(io.TeeReader(file, sum), x.Size)}
	if err := cursor.next(); err != nil {
		return c, err
	}
	c.firstID = cursor.id
	for series := range s.SeriesSource.From(c.firstID) {
		for err == nil && cursor.id < series.ID {
			err = cursor.next()
		}
		if err != nil {
			break
		}
		if cursor.id != series.ID || !cursor.equals(series.Labels) {
			return c, errSegmentDiffers
		}
		c.live++
	}
	for err == nil {
		err = cursor.next()
	}
	if !errors.Is(err, io.EOF) {
		return c, err
	}
	info, err := file.Stat()
	if err != nil || info.Size() != x.Size || sum.Sum32() != x.CRC32C {
		return c, errSegmentDiffers
	}
	c.lastID, c.dropped = cursor.id, cursor.series-c.live
	return c, nil
}

// segmentCursor iterates over the series of a segment.
type segmentCursor struct {
	frameDecoder
	frames *frameScanner
	series int // The number of series so far.
}

// next decodes a series. At the end of the segment, it returns io.EOF and keeps the last ID.
func (c *segmentCursor) next() error {
	if len(c.rest) == 0 {
		frame, err := c.frames.next()
		if err != nil {
			return err
		}
		if err := c.reset(frame); err != nil {
			return err
		}
	}
	c.series++
	return c.frameDecoder.next()
}

// writeSegments writes the series of p to segments of about equal size.
func (s *State) writeSegments(ctx context.Context, dir string, p part) (all []Segment, _ error) {
	for left := (p.series + segmentSeries - 1) / segmentSeries; left > 0; left-- {
		if err := ctx.Err(); err != nil {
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

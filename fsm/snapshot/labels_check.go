// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package snapshot

import (
	"errors"
	"hash/crc32"
	"io"
	"os"
	"path/filepath"

	"github.com/deucaliondb/deucalion/internal/durable"
)

// segmentContent describes the series of a segment.
type segmentContent struct {
	firstID, lastID uint64
	live, dropped   int
}

var (
	errSegmentDiffers  = errors.New("the segment differs from the series table")
	errSegmentChecksum = errors.New("the size or checksum of the segment differs from the manifest")
)

// checkSegment reads the copy of x on which the next snapshot would depend. It returns an error
// unless that copy is intact, and has the labels of every series in its range of IDs. The latter is
// known if isOwn is set, because an ID keeps its labels, and new series get higher IDs.
func (s *State) checkSegment(dir string, x Segment, isOwn bool) (c segmentContent, _ error) {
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
	if isOwn {
		err = cursor.skipToLastFrame()
	} else {
		err = s.compareSeries(&cursor)
	}
	for err == nil {
		err = cursor.next()
	}
	if !errors.Is(err, io.EOF) {
		return c, err
	}
	info, err := file.Stat()
	if err != nil || info.Size() != x.Size || sum.Sum32() != x.CRC32C {
		return c, errSegmentChecksum
	}
	c.lastID = cursor.id
	c.live = s.partBetween(c.firstID, c.lastID+1).series
	c.dropped = x.Series - c.live
	return c, nil
}

// compareSeries compares the series table with the rest of a segment, until either of them ends.
func (s *State) compareSeries(cursor *segmentCursor) error {
	for series := range s.SeriesSource.From(cursor.id) {
		for cursor.id < series.ID {
			if err := cursor.next(); err != nil {
				return err
			}
		}
		if cursor.id != series.ID || !cursor.equals(series.Labels) {
			return errSegmentDiffers
		}
	}
	return nil
}

// segmentCursor iterates over the series of a segment.
type segmentCursor struct {
	frameDecoder
	frames *frameScanner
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
	return c.frameDecoder.next()
}

// skipToLastFrame reads up to the last frame without decoding the others.
func (c *segmentCursor) skipToLastFrame() error {
	for c.frames.left > 0 {
		frame, err := c.frames.next()
		if err != nil {
			return err
		}
		if err := c.reset(frame); err != nil {
			return err
		}
	}
	return nil
}

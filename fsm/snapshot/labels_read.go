// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package snapshot

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"sort"
	"strings"

	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/internal/prompatch"
)

// LabelReader finds the labels of series in the segments of a snapshot. It needs no manifest,
// because it verifies each frame, so it also reads what is left of a corrupt snapshot. It is fastest
// for ascending IDs, and is not safe for concurrent use.
type LabelReader struct {
	dir string
	// unscanned holds the suffixes of the copies that frames does not cover yet.
	unscanned []string
	files     []*os.File
	frames    []frameRef // Sorted by first ID.
	failure   error      // The first error of the operating system during a scan.

	current     int // The element of frames that decoder reads, or -1.
	buf, packed []byte
	decoder     frameDecoder
	builder     labels.ScratchBuilder
}

// frameRef locates an intact frame.
type frameRef struct {
	firstID      uint64
	file         *os.File
	offset, size int64
}

// NewLabelReader returns a reader for the snapshot in dir, which the caller must Close.
func NewLabelReader(dir string) *LabelReader {
	r := &LabelReader{
		dir:       filepath.Join(dir, LabelsName),
		unscanned: []string{"", spareSuffix},
		current:   -1,
		builder:   labels.NewScratchBuilder(0),
	}
	r.builder.SetUnsafeAdd(true)
	return r
}

// Close closes the segments.
func (r *LabelReader) Close() {
	for _, f := range r.files {
		_ = f.Close() // Nothing was written.
	}
}

// Get returns the labels of a series. The error is an ErrUnusable if no intact frame has them.
func (r *LabelReader) Get(id uint64) (labels.Labels, error) {
	for !r.seek(id) {
		if len(r.unscanned) == 0 {
			missing := fmt.Errorf("%w: %s lacks the labels of series %d", ErrUnusable, r.dir, id)
			return labels.EmptyLabels(), cmp.Or(r.failure, missing)
		}
		r.scanAll(r.unscanned[0])
		r.unscanned = r.unscanned[1:]
	}
	return r.labels(), nil
}

// labels returns the labels of the decoder's series.
func (r *LabelReader) labels() labels.Labels {
	packed, allShort := r.packed[:0], true
	for _, text := range r.decoder.texts {
		allShort = allShort && len(text) <= prompatch.MaxShortLabel
		packed = append(append(packed, byte(len(text))), text...)
	}
	r.packed = packed
	if allShort {
		return prompatch.ShortLabels(packed)
	}
	r.builder.Reset()
	for texts := r.decoder.texts; len(texts) > 0; texts = texts[2:] {
		r.builder.Add(texts[0], texts[1])
	}
	return r.builder.Labels()
}

// seek moves the decoder to a series, and reports whether it was found.
func (r *LabelReader) seek(id uint64) bool {
	isAhead := r.current >= 0 && r.decoder.id <= id
	inNextFrame := r.current+1 < len(r.frames) && r.frames[r.current+1].firstID <= id
	if !isAhead || inNextFrame {
		if !r.load(id) {
			return false
		}
	}
	for r.decoder.id < id {
		if r.decoder.next() != nil {
			r.current = -1
			return false
		}
	}
	return r.decoder.id == id
}

// load reads the frame that would have the given series, and reports whether there is one.
func (r *LabelReader) load(id uint64) bool {
	r.current = -1
	i := sort.Search(len(r.frames), func(i int) bool { return r.frames[i].firstID > id }) - 1
	if i < 0 {
		return false
	}
	f := r.frames[i]
	r.buf = slices.Grow(r.buf[:0], int(f.size))[:f.size]
	if _, err := f.file.ReadAt(r.buf, f.offset); err != nil {
		r.note(err)
		return false
	}
	if r.decoder.reset(r.buf) != nil {
		return false
	}
	r.current = i
	return true
}

// note remembers err if it means that intact labels may have been missed.
func (r *LabelReader) note(err error) { r.failure = cmp.Or(r.failure, unlessSystemError(err, nil)) }

// scanAll adds the intact frames of the segments whose names have the given suffix.
func (r *LabelReader) scanAll(suffix string) {
	entries, err := os.ReadDir(r.dir)
	r.note(err)
	for _, e := range entries {
		name, ok := strings.CutSuffix(e.Name(), suffix)
		if ok && segmentPath.MatchString(LabelsName+"/"+name) {
			r.note(r.scan(filepath.Join(r.dir, e.Name())))
		}
	}
	slices.SortStableFunc(r.frames, func(a, b frameRef) int { return cmp.Compare(a.firstID, b.firstID) })
	r.current = -1
}

func (r *LabelReader) scan(name string) error {
	file, err := os.Open(name)
	if err != nil {
		return err
	}
	r.files = append(r.files, file)
	info, err := file.Stat()
	if err != nil {
		return err
	}
	scanner := newFrameScanner(file, info.Size())
	var d frameDecoder
	for offset := int64(0); ; {
		frame, err := scanner.next()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		size := int64(len(frame))
		if d.reset(frame) == nil && d.next() == nil {
			r.frames = append(r.frames, frameRef{firstID: d.id, file: file, offset: offset, size: size})
		}
		offset += size
	}
}

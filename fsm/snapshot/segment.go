// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package snapshot

import (
	"bufio"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io"
	"regexp"
	"unsafe"

	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/storage/blocks"
)

// Segment is an immutable file with the labels of the series in a range of IDs. It may also list
// series that have been dropped since it was written.
//
// The file is a sequence of frames. Each has the length and the CRC-32C of its content (4 bytes
// each, little endian), and can be decoded alone. The content lists series in the order of their
// IDs. For each, it has these uvarints:
//
//   - the ID minus the previous ID in the frame
//   - the number of labels
//   - for each name and value, 0 if the previous series has the same text at that position, and
//     otherwise its length plus 1, followed by the text
type Segment struct {
	blocks.File
	Series int `json:"series"`
	// Index and MaxT are those of the snapshot that wrote the segment.
	Index uint64 `json:"index"`
	MaxT  int64  `json:"max_time"`
}

// spareSuffix names the second copy of a segment, which no manifest lists. The next snapshot links
// the two copies the other way round. So the two snapshots that a node retains never depend on the
// same file, and the older one remains a fallback if a segment of the newer one is corrupt.
const spareSuffix = ".spare"

// segmentPath matches the path of a segment, which has its Index and its first ID.
var segmentPath = regexp.MustCompile(`^` + LabelsName + `/\d+-\d+$`)

const (
	frameHeadSize = 8
	// Frames are small, because finding one series means decoding its frame.
	frameSeries = 64
	frameBytes  = 32 << 10
)

var errFrame = errors.New("corrupt frame in a label segment")

// frameEncoder builds one frame at a time.
type frameEncoder struct {
	buf    []byte
	series int
	id     uint64
	texts  []string // The names and values of the previous series.
}

func (e *frameEncoder) add(id uint64, ls labels.Labels) {
	if e.series == 0 {
		e.buf = append(e.buf[:0], make([]byte, frameHeadSize)...)
		e.id, e.texts = 0, e.texts[:0]
	}
	e.buf = binary.AppendUvarint(e.buf, id-e.id)
	e.buf = binary.AppendUvarint(e.buf, uint64(ls.Len()))
	position := 0
	ls.Range(func(l labels.Label) {
		e.addText(position, l.Name)
		e.addText(position+1, l.Value)
		position += 2
	})
	e.id, e.texts = id, e.texts[:position]
	e.series++
}

func (e *frameEncoder) addText(position int, text string) {
	switch {
	case position == len(e.texts):
		e.texts = append(e.texts, text)
	case e.texts[position] == text:
		e.buf = append(e.buf, 0)
		return
	}
	e.texts[position] = text
	e.buf = binary.AppendUvarint(e.buf, uint64(len(text))+1)
	e.buf = append(e.buf, text...)
}

func (e *frameEncoder) isFull() bool { return e.series >= frameSeries || len(e.buf) >= frameBytes }

// finish returns the frame, which is valid until the next call of add.
func (e *frameEncoder) finish() []byte {
	content := e.buf[frameHeadSize:]
	binary.LittleEndian.PutUint32(e.buf, uint32(len(content)))
	binary.LittleEndian.PutUint32(e.buf[4:], crc32.Checksum(content, durable.Castagnoli))
	e.series = 0
	return e.buf
}

// frameDecoder iterates over the series of one frame.
type frameDecoder struct {
	rest  []byte
	id    uint64
	texts []string // The names and values of the current series. They point into the frame.
}

// reset starts at the beginning of a frame, after verifying its checksum.
func (d *frameDecoder) reset(frame []byte) error {
	d.rest, d.id, d.texts = nil, 0, d.texts[:0]
	content := frame[frameHeadSize:]
	if crc32.Checksum(content, durable.Castagnoli) != binary.LittleEndian.Uint32(frame[4:]) {
		return errFrame
	}
	d.rest = content
	return nil
}

func (d *frameDecoder) uvarint() (uint64, bool) {
	x, n := binary.Uvarint(d.rest)
	if n <= 0 {
		return 0, false
	}
	d.rest = d.rest[n:]
	return x, true
}

// next decodes a series. It returns io.EOF at the end of the frame.
func (d *frameDecoder) next() error {
	if len(d.rest) == 0 {
		return io.EOF
	}
	delta, _ := d.uvarint()
	count, ok := d.uvarint()
	if !ok || delta == 0 || count > uint64(len(d.rest)) {
		return errFrame
	}
	d.id += delta
	for position := range 2 * int(count) {
		isNew := position == len(d.texts)
		if !isNew && len(d.rest) > 0 && d.rest[0] == 0 {
			d.rest = d.rest[1:]
			continue
		}
		size, _ := d.uvarint()
		if size == 0 || size-1 > uint64(len(d.rest)) {
			return errFrame
		}
		if isNew {
			d.texts = append(d.texts, "")
		}
		d.texts[position] = unsafe.String(unsafe.SliceData(d.rest), size-1)
		d.rest = d.rest[size-1:]
	}
	d.texts = d.texts[:2*count]
	return nil
}

// equals reports whether the current series has the labels ls.
func (d *frameDecoder) equals(ls labels.Labels) bool {
	rest, equal := d.texts, true
	ls.Range(func(l labels.Label) {
		equal = equal && len(rest) > 0 && rest[0] == l.Name && rest[1] == l.Value
		if equal {
			rest = rest[2:]
		}
	})
	return equal && len(rest) == 0
}

// frameScanner reads the frames of a segment in order.
type frameScanner struct {
	r     *bufio.Reader
	left  int64
	frame []byte
}

func newFrameScanner(r io.Reader, size int64) *frameScanner {
	return &frameScanner{r: bufio.NewReaderSize(r, blocks.ReadSize), left: size}
}

// next returns a frame without verifying it, or io.EOF at the end of the segment. The frame is valid
// until the next call.
func (s *frameScanner) next() ([]byte, error) {
	if s.left == 0 {
		return nil, io.EOF
	}
	head, err := s.r.Peek(frameHeadSize)
	if err != nil {
		return nil, unlessSystemError(err, errFrame)
	}
	size := frameHeadSize + int64(binary.LittleEndian.Uint32(head))
	if size == frameHeadSize || size > s.left {
		return nil, errFrame
	}
	s.left -= size
	s.frame = append(s.frame[:0], make([]byte, size)...)
	if _, err := io.ReadFull(s.r, s.frame); err != nil {
		return nil, unlessSystemError(err, errFrame)
	}
	return s.frame, nil
}

// unlessSystemError returns err if it is a failure of the operating system, and other otherwise.
func unlessSystemError(err, other error) error {
	if durable.IsSystemError(err) {
		return err
	}
	return other
}

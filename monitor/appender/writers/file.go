// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package writers

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"path/filepath"
	"slices"

	"github.com/prometheus/prometheus/tsdb/encoding"

	"github.com/deucaliondb/deucalion/internal/durable"
)

// The file is a sequence of frames. Each has the length of its payload and the payload's CRC-32C, as
// big-endian 32-bit numbers, and then the payload, which is one of these:
//
//	'w', and the next Writer as JSON
//	's', an ID (uvarint), the time from which it writes (varint), and 8-byte stable hashes of series
//	't', and the same for a target with track_timestamps_staleness, and its series with exposed timestamps
const (
	frameHeaderBytes = 8
	writerFrame      = 'w'
	seriesFrame      = 's'
	trackerFrame     = 't'
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

func appendFrame(b, payload []byte) []byte {
	b = binary.BigEndian.AppendUint32(b, uint32(len(payload)))
	b = binary.BigEndian.AppendUint32(b, crc32.Checksum(payload, castagnoli))
	return append(b, payload...)
}

func appendWriterFrame(b []byte, w Writer) []byte {
	text, _ := json.Marshal(w) // It has only numbers and strings.
	return appendFrame(b, append([]byte{writerFrame}, text...))
}

func appendSeriesFrame(b []byte, kind byte, id ID, since int64, hashes []uint64) []byte {
	payload := binary.AppendVarint(binary.AppendUvarint([]byte{kind}, uint64(id)), since)
	for _, hash := range hashes {
		payload = binary.BigEndian.AppendUint64(payload, hash)
	}
	return appendFrame(b, payload)
}

// Load reads the file of an earlier process, if there is one. It must be called before any other
// method. After an error, l holds the frames before the damage, and Save replaces the rest.
func (l *Log) Load(file string) error {
	b, err := os.ReadFile(file)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	l.saved = int64(l.replayAll(b))
	if l.saved < int64(len(b)) {
		return fmt.Errorf("%s is truncated or corrupt at byte %d", file, l.saved)
	}
	return nil
}

// replayAll applies the frames up to the first invalid one, and returns their length.
func (l *Log) replayAll(b []byte) (valid int) {
	for valid < len(b) {
		d := encoding.Decbuf{B: b[valid:]}
		length, checksum := int64(d.Be32()), d.Be32()
		payload := d.B[:min(length, int64(d.Len()))]
		isWhole := length > 0 && int64(len(payload)) == length && crc32.Checksum(payload, castagnoli) == checksum
		if !isWhole || !l.replay(payload) { // A torn write and a corrupt length look the same.
			break
		}
		valid += frameHeaderBytes + len(payload)
	}
	return valid
}

// replay applies a frame, and reports whether it is valid.
func (l *Log) replay(payload []byte) bool {
	if payload[0] == writerFrame {
		var w Writer
		if json.Unmarshal(payload[1:], &w) != nil || w.Interval <= 0 {
			return false
		}
		l.addWriterLocked(w)
		return true
	}
	d := encoding.Decbuf{B: payload[1:]}
	id, since := d.Uvarint64(), d.Varint64()
	hasWriter := len(l.writers) > 0 && id < uint64(firstWriter)+uint64(len(l.writers))
	isTracker := payload[0] == trackerFrame && id >= uint64(firstWriter)
	if payload[0] != seriesFrame && !isTracker || d.Err() != nil || d.Len()%8 != 0 || !hasWriter {
		return false
	}
	for d.Len() > 0 {
		if isTracker {
			l.trackers[d.Be64()] = ID(id)
		} else {
			l.setLocked(d.Be64(), ID(id), since)
		}
	}
	return true
}

// Unsaved returns the frames from a given offset on that Save has not synced yet, and their offset in
// the file. The caller stores them with its samples, and must not modify them.
func (l *Log) Unsaved(from int64) (offset int64, frames []byte) {
	l.mu.RLock()
	defer l.mu.RUnlock()
	offset = max(from, l.saved)
	return offset, l.unsaved[offset-l.saved:]
}

// Restore adds those frames from Unsaved of an earlier process that the file has lost.
func (l *Log) Restore(offset int64, frames []byte) {
	l.mu.Lock()
	defer l.mu.Unlock()
	known := l.saved + int64(len(l.unsaved)) - offset
	if 0 <= known && known < int64(len(frames)) {
		lost := frames[known:]
		l.unsaved = append(l.unsaved, lost[:l.replayAll(lost)]...)
	}
}

// Save appends the new records to the file, and syncs it. Its calls must not overlap.
func (l *Log) Save(file string) error {
	offset, frames := l.Unsaved(0)
	if len(frames) == 0 {
		return nil
	}
	if err := durable.MkdirAll(filepath.Dir(file), 0o777); err != nil {
		return err
	}
	if err := writeAt(file, frames, offset); err != nil {
		return err
	}
	err := durable.SyncFile(file)
	if err == nil && offset == 0 {
		err = durable.SyncDir(filepath.Dir(file))
	}
	if err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.unsaved, l.saved = slices.Clone(l.unsaved[len(frames):]), offset+int64(len(frames))
	return nil
}

// writeAt replaces the content of file from offset on with b.
func writeAt(file string, b []byte, offset int64) error {
	f, err := os.OpenFile(file, os.O_WRONLY|os.O_CREATE, 0o666)
	if err != nil {
		return err
	}
	err = f.Truncate(offset)
	if err == nil {
		_, err = f.WriteAt(b, offset)
	}
	return errors.Join(err, f.Close())
}

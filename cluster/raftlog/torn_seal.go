// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package raftlog

import (
	"errors"
	"hash/crc32"
	"io"

	"github.com/hashicorp/raft-wal/segment"
	"github.com/hashicorp/raft-wal/types"

	"github.com/deucaliondb/deucalion/internal/durable"
)

// A raft-wal segment is a header followed by batches of frames. Each batch ends with a commit frame,
// which holds its checksum. The batch that seals the segment also has an index of all entries.
const (
	segmentHeaderSize = 32
	frameHeaderSize   = 8 // Also the alignment of frames.
)

// eraseTornSeal erases the index frame of a segment if its batch is incomplete. It returns the
// offset of the last frame header that it has read, after which there is no data.
//
// Workaround: raft-wal discards the entries of a torn batch, but keeps its index. It would then use
// the torn index to read the earlier entries of the segment, which are acknowledged.
//
// Cost: one read per frame at startup. Test: TestTornSeal. The erasure needs no sync, because the
// next append syncs it, and the next start would repeat it.
func eraseTornSeal(f types.WritableFile) (end int64, _ error) {
	var header [frameHeaderSize]byte
	var batch, index int64 // The offsets of the current batch and its index frame, if any.
	for at := int64(segmentHeaderSize); ; at += frameHeaderSize {
		if n, err := f.ReadAt(header[:], at); n < len(header) {
			if !errors.Is(err, io.EOF) {
				return at, err
			}
			clear(header[:])
		}
		kind, value := header[0], le.Uint32(header[4:])
		if index > 0 {
			sum := crc32.New(durable.Castagnoli)
			if _, err := io.Copy(sum, io.NewSectionReader(f, batch, at-batch)); err != nil {
				return at, err
			}
			if kind == segment.FrameCommit && value == sum.Sum32() {
				return at, nil
			}
			_, err := f.WriteAt(zeros[:frameHeaderSize], index)
			return at, err
		}
		paddedLength := (int64(value) + frameHeaderSize - 1) / frameHeaderSize * frameHeaderSize
		switch kind {
		case segment.FrameCommit:
			batch = at + frameHeaderSize
		case segment.FrameEntry:
			at += paddedLength
		case segment.FrameIndex:
			index = at
			at += paddedLength
		default:
			return at, nil
		}
	}
}

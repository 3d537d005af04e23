// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package snapshot

import (
	"bufio"
	"encoding/binary"
	"io"
	"iter"
	"slices"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/metadata"

	"github.com/deucaliondb/deucalion/fsm/entry"
)

// A generation of metadata is a single section, which can exceed 64 MiB. It is therefore written
// and read record by record.

// putMetadata writes one generation. It iterates twice, because the length precedes the content.
func (w *stateWriter) putMetadata(list iter.Seq[entry.Metadata]) {
	count, size := uint64(0), 0
	for m := range list {
		w.buf = appendMetadata(w.buf[:0], m)
		count, size = count+1, size+len(w.buf)
	}
	prefix := binary.AppendUvarint(nil, count)
	w.write(binary.LittleEndian.AppendUint32([]byte{byte(stateMetadata)}, uint32(len(prefix)+size)))
	w.write(prefix)
	for m := range list {
		w.buf = appendMetadata(w.buf[:0], m)
		w.write(w.buf)
	}
}

func appendMetadata(b []byte, m entry.Metadata) []byte {
	for _, s := range []string{m.Family, string(m.Type), m.Unit, m.Help} {
		b = entry.AppendString(b, s)
	}
	return b
}

// readMetadata reads a metadata section, including its tag and length, and passes each record to
// add.
func readMetadata(file io.Reader, add func(entry.Metadata)) error {
	_, size, err := readSectionHead(file)
	if err != nil {
		return err
	}
	content := &io.LimitedReader{R: file, N: int64(size)}
	r := bufio.NewReader(content)
	unread := func() uint64 { return uint64(content.N) + uint64(r.Buffered()) }
	count, err := binary.ReadUvarint(r)
	if err != nil {
		return err
	}
	var buf []byte
	for range count {
		var fields [4]string
		for i := range fields {
			n, err := binary.ReadUvarint(r)
			if err != nil {
				return err
			}
			if n > unread() {
				return entry.ErrSection
			}
			buf = slices.Grow(buf[:0], int(n))[:n]
			if _, err := io.ReadFull(r, buf); err != nil {
				return err
			}
			fields[i] = string(buf)
		}
		add(entry.Metadata{Family: fields[0], Metadata: metadata.Metadata{
			Type: model.MetricType(fields[1]), Unit: fields[2], Help: fields[3],
		}})
	}
	if unread() > 0 {
		return entry.ErrSection
	}
	return nil
}

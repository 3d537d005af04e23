// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package entry

import (
	"encoding/binary"
	"fmt"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/encoding"
)

// Delete is an entry that removes samples in the closed range [Mint, Maxt], in milliseconds, from
// every series that matches at least one selector. It only affects samples that exist at its log
// index. All selectors take effect atomically.
type Delete struct {
	// ID makes the delete idempotent. An ID that was already applied has no effect, so a retry
	// after a lost response cannot delete samples written in between.
	ID         string
	Selectors  [][]*labels.Matcher
	Mint, Maxt int64
}

// EncodeDelete returns the entry for d.
func EncodeDelete(d Delete) []byte {
	b := AppendString(newEntry(KindDelete), d.ID)
	b = binary.AppendVarint(b, d.Mint)
	b = binary.AppendVarint(b, d.Maxt)
	b = binary.AppendUvarint(b, uint64(len(d.Selectors)))
	for _, ms := range d.Selectors {
		b = binary.AppendUvarint(b, uint64(len(ms)))
		for _, m := range ms {
			b = append(b, byte(m.Type))
			b = AppendString(b, m.Name)
			b = AppendString(b, m.Value)
		}
	}
	return seal(b)
}

func decodeDelete(p []byte) (Delete, error) {
	d := encoding.Decbuf{B: p}
	out := Delete{ID: ReadString(&d), Mint: d.Varint64(), Maxt: d.Varint64()}
	for n := d.Uvarint(); n > 0 && d.Err() == nil; n-- {
		var ms []*labels.Matcher
		for k := d.Uvarint(); k > 0 && d.Err() == nil; k-- {
			t, name, value := labels.MatchType(d.Byte()), ReadString(&d), ReadString(&d)
			if d.Err() != nil {
				break
			}
			if t < labels.MatchEqual || t > labels.MatchNotRegexp {
				return Delete{}, fmt.Errorf("%w: matcher type %d", ErrFormat, t)
			}
			m, err := labels.NewMatcher(t, name, value)
			if err != nil {
				return Delete{}, fmt.Errorf("%w: %w", ErrFormat, err)
			}
			ms = append(ms, m)
		}
		out.Selectors = append(out.Selectors, ms)
	}
	return out, Done(&d)
}

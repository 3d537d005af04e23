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
	// Except excludes the series that match any of its selectors. It only occurs in the deletes that
	// the state machine records for an Expiry, and never in the log.
	Except [][]*labels.Matcher
}

// EncodeDelete returns the entry for d.
func EncodeDelete(d Delete) []byte {
	b := AppendString(newEntry(KindDelete), d.ID)
	b = binary.AppendVarint(b, d.Mint)
	b = binary.AppendVarint(b, d.Maxt)
	if b = appendSelectors(b, d.Selectors); len(d.Except) > 0 {
		b = appendSelectors(b, d.Except)
	}
	return seal(b)
}

func decodeDelete(p []byte) (out Delete, err error) {
	d := encoding.Decbuf{B: p}
	out = Delete{ID: ReadString(&d), Mint: d.Varint64(), Maxt: d.Varint64()}
	if out.Selectors, err = readSelectors(&d); err == nil && d.Err() == nil && d.Len() > 0 {
		if out.Except, err = readSelectors(&d); err == nil && len(out.Except) == 0 {
			err = fmt.Errorf("%w: trailing bytes", ErrFormat)
		}
	}
	if err != nil {
		return Delete{}, err
	}
	return out, Done(&d)
}

func appendSelectors(b []byte, selectors [][]*labels.Matcher) []byte {
	b = binary.AppendUvarint(b, uint64(len(selectors)))
	for _, ms := range selectors {
		b = appendMatchers(b, ms)
	}
	return b
}

func readSelectors(d *encoding.Decbuf) (selectors [][]*labels.Matcher, _ error) {
	for n := d.Uvarint(); n > 0 && d.Err() == nil; n-- {
		ms, err := readMatchers(d)
		if err != nil {
			return nil, err
		}
		selectors = append(selectors, ms)
	}
	return selectors, nil
}

func appendMatchers(b []byte, ms []*labels.Matcher) []byte {
	b = binary.AppendUvarint(b, uint64(len(ms)))
	for _, m := range ms {
		b = AppendString(AppendString(append(b, byte(m.Type)), m.Name), m.Value)
	}
	return b
}

func readMatchers(d *encoding.Decbuf) (ms []*labels.Matcher, _ error) {
	for n := d.Uvarint(); n > 0; n-- {
		t, name, value := labels.MatchType(d.Byte()), ReadString(d), ReadString(d)
		if d.Err() != nil {
			break
		}
		if t < labels.MatchEqual || t > labels.MatchNotRegexp {
			return nil, fmt.Errorf("%w: matcher type %d", ErrFormat, t)
		}
		m, err := labels.NewMatcher(t, name, value)
		if err != nil {
			return nil, fmt.Errorf("%w: %w", ErrFormat, err)
		}
		ms = append(ms, m)
	}
	return ms, nil
}

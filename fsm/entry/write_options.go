// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package entry

import (
	"encoding/binary"
	"fmt"

	"github.com/prometheus/prometheus/tsdb/encoding"
)

// WriteOptions holds the write options that a node attaches to samples that it produces itself,
// such as rule results and scrapes. They are in the same log entry as the samples, so a new leader
// sees either both or neither. The state machine does not interpret owner names, keys or values.
type WriteOptions struct {
	// Term is the fencing term, or 0 for none. If another leader's term has started by the time the
	// entry is applied, the whole entry is rejected with fsm.ErrTermOver. This keeps a deposed
	// leader from overwriting the work of its successor.
	Term uint64
	// Owner, if not empty, becomes the owner of each series whose newest sample it writes. It
	// remains the owner until another writer appends a newer sample, or it writes a stale marker.
	// Its stale markers for series that it does not own are rejected with fsm.NotOwner.
	Owner string
	// Values are writes to the replicated key-value store. A nil value deletes its key. Every node
	// keeps the whole store in memory and writes it to each snapshot.
	Values map[string][]byte
	// Slot, if its Target is set, marks the samples as one scrape of that target.
	Slot ScrapeSlot
}

func (c WriteOptions) empty() bool { return c.Term == 0 && c.Owner == "" && len(c.Values) == 0 }

func (c WriteOptions) encode(b []byte) []byte {
	b = AppendString(binary.AppendUvarint(b, c.Term), c.Owner)
	return EncodeValues(c.Values, b)
}

func decodeWriteOptions(p []byte) (c WriteOptions, err error) {
	d := encoding.Decbuf{B: p}
	c.Term, c.Owner = d.Uvarint64(), ReadString(&d)
	c.Values = DecodeValues(&d)
	return c, Done(&d)
}

// EncodeValues appends the encoding of values to b: the number of keys, and then for each key in
// sorted order the key, followed by either a 0 byte for a delete, or a 1 byte and the value.
func EncodeValues(values map[string][]byte, b []byte) []byte {
	b = binary.AppendUvarint(b, uint64(len(values)))
	for _, key := range SortedKeys(values) {
		b = AppendString(b, key)
		if v := values[key]; v == nil {
			b = append(b, 0)
		} else {
			b = AppendString(append(b, 1), string(v))
		}
	}
	return b
}

// DecodeValues decodes the output of EncodeValues. Errors are recorded in d.
func DecodeValues(d *encoding.Decbuf) map[string][]byte {
	n := d.Uvarint64()
	if n == 0 {
		return nil
	}
	values := map[string][]byte{}
	for ; n > 0 && d.Err() == nil; n-- {
		key := ReadString(d)
		switch has := d.Byte(); {
		case d.Err() != nil:
		case has == 0:
			values[key] = nil
		case has == 1:
			values[key] = []byte(ReadString(d))
		default:
			d.E = fmt.Errorf("%w: unknown value type %d", ErrFormat, has)
		}
	}
	return values
}

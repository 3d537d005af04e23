// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package pages

import (
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io"
	"slices"

	"github.com/deucaliondb/deucalion/internal/util/durable"
)

// recordSize is that of a slot in the index: the key, the length and the sum of the page, and a sum of these.
const recordSize = 16 + 4*4

func (s slot) encode() []byte {
	b := append(make([]byte, 0, recordSize), s.object[:]...)
	for _, x := range []uint32{s.n, s.length, s.sum} {
		b = binary.LittleEndian.AppendUint32(b, x)
	}
	return binary.LittleEndian.AppendUint32(b, crc32.Checksum(b, durable.Castagnoli))
}

// decode returns false for what is no record. A page that does not match its record is found when it is read.
func decode(b []byte) (s slot, ok bool) {
	const end = recordSize - 4
	if crc32.Checksum(b[:end], durable.Castagnoli) != binary.LittleEndian.Uint32(b[end:]) {
		return s, false
	}
	s.object = [16]byte(b)
	s.n, s.length, s.sum = binary.LittleEndian.Uint32(b[16:]), binary.LittleEndian.Uint32(b[20:]), binary.LittleEndian.Uint32(b[24:])
	return s, s.length <= Size
}

// limit is the number of slots.
func (c *Cache) limit() int { return int(max(1, c.Bytes/Size)) }

// load reads the index, and gives back the room of slots that are too many now.
func (c *Cache) load() error {
	if info, err := c.index.Stat(); err != nil {
		return err
	} else if n := int64(c.limit()); info.Size() > n*recordSize {
		if err := c.index.Truncate(n * recordSize); err != nil {
			return err
		}
		if err := c.pages.Truncate(n * Size); err != nil {
			return err
		}
	}
	all, err := io.ReadAll(c.index)
	if err != nil {
		return err
	}
	for len(all) >= recordSize {
		s, ok := decode(all)
		if _, twice := c.at[s.key]; ok && !twice {
			c.at[s.key] = len(c.slots)
		}
		c.slots, all = append(c.slots, s), all[recordSize:]
	}
	return nil
}

// Clear gives back the room of all pages, unless one is being read.
func (c *Cache) Clear() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if slices.ContainsFunc(c.slots, func(s slot) bool { return s.readers > 0 }) {
		return nil
	}
	c.slots, c.at, c.hand = nil, map[key]int{}, 0
	return errors.Join(c.index.Truncate(0), c.pages.Truncate(0))
}

// keep writes a page into a slot, if there is one that nobody reads. A page that cannot be written is not kept.
func (c *Cache) keep(k key, data []byte) {
	c.mu.Lock()
	i := c.placeLocked()
	c.mu.Unlock()
	if i < 0 {
		return
	}
	s := slot{key: k, length: uint32(len(data)), sum: crc32.Checksum(data, durable.Castagnoli), checked: true}
	_, err := c.pages.WriteAt(data, int64(i)*Size)
	if err == nil {
		_, err = c.index.WriteAt(s.encode(), int64(i)*recordSize)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.slots[i].readers--
	if err != nil {
		c.metrics.unkept.Inc()
		return
	}
	c.slots[i] = s
	c.at[k] = i
}

// placeLocked takes a slot for a page, -1 if all are being read. It counts as read until the page is there. Those that were used since the hand was here last
// are passed over once.
func (c *Cache) placeLocked() int {
	if len(c.slots) < c.limit() && (c.Room == nil || c.Room()) {
		c.slots = append(c.slots, slot{readers: 1})
		return len(c.slots) - 1
	}
	for range 2 * len(c.slots) {
		i := c.hand
		c.hand = (c.hand + 1) % len(c.slots)
		s := &c.slots[i]
		if s.readers > 0 {
			continue
		}
		if s.used {
			s.used = false
			continue
		}
		if at, ok := c.at[s.key]; ok && at == i {
			delete(c.at, s.key)
			c.metrics.evicted.Inc()
		}
		*s = slot{readers: 1}
		return i
	}
	return -1
}

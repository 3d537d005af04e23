// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package store

import (
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io"
	"slices"

	"github.com/deucaliondb/deucalion/internal/durable"
)

// recordSize is the size of an index record: the object hash, the page number, the length and
// checksum of the page, and a checksum of those fields.
const recordSize = 16 + 4*4

func (s slot) encode() []byte {
	b := append(make([]byte, 0, recordSize), s.object[:]...)
	for _, x := range []uint32{s.n, s.length, s.sum} {
		b = binary.LittleEndian.AppendUint32(b, x)
	}
	return binary.LittleEndian.AppendUint32(b, crc32.Checksum(b, durable.Castagnoli))
}

// decode parses an index record and reports whether it is valid. A page that does not match its
// record is only detected when the page is read.
func decode(b []byte) (s slot, ok bool) {
	const end = recordSize - 4
	if crc32.Checksum(b[:end], durable.Castagnoli) != binary.LittleEndian.Uint32(b[end:]) {
		return s, false
	}
	s.object = [16]byte(b)
	s.n, s.length, s.sum = binary.LittleEndian.Uint32(b[16:]), binary.LittleEndian.Uint32(b[20:]), binary.LittleEndian.Uint32(b[24:])
	return s, s.length <= PageSize
}

// limit returns the maximum number of slots.
func (c *Cache) limit() int { return int(max(1, c.Bytes/PageSize)) }

// load reads the index. If the size limit has been lowered, it first truncates both files.
func (c *Cache) load() error {
	if info, err := c.index.Stat(); err != nil {
		return err
	} else if n := int64(c.limit()); info.Size() > n*recordSize {
		if err := c.index.Truncate(n * recordSize); err != nil {
			return err
		}
		if err := c.pages.Truncate(n * PageSize); err != nil {
			return err
		}
	}
	all, err := io.ReadAll(c.index)
	if err != nil {
		return err
	}
	for len(all) >= recordSize {
		s, ok := decode(all)
		if _, twice := c.slotByKey[s.key]; ok && !twice {
			c.slotByKey[s.key] = len(c.slots)
		}
		c.slots, all = append(c.slots, s), all[recordSize:]
	}
	return nil
}

// UsedBytes returns the size of the slots on disk.
func (c *Cache) UsedBytes() int64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return int64(len(c.slots)) * PageSize
}

// Clear empties the cache to free disk space. It waits for disk accesses, but not for the bucket.
func (c *Cache) Clear() error {
	c.clearing.Lock()
	defer c.clearing.Unlock()
	c.mu.Lock()
	defer c.mu.Unlock()
	c.slots, c.slotByKey, c.hand = nil, map[key]int{}, 0
	return errors.Join(c.index.Truncate(0), c.pages.Truncate(0))
}

// Retain overwrites the cached pages of all objects but the given ones. A replaced index would
// otherwise keep the label values of deleted series on the disk until its pages are evicted.
func (c *Cache) Retain(objects []*Object) error {
	retained := map[[16]byte]bool{{}: true} // An empty slot has no object.
	for _, o := range objects {
		retained[o.hash] = true
	}
	var obsolete []int
	c.mu.Lock()
	for i, s := range c.slots {
		if !retained[s.object] {
			obsolete = append(obsolete, i)
		}
	}
	c.mu.Unlock()
	for _, i := range obsolete {
		if err := c.erase(i, retained); err != nil {
			return err
		}
	}
	return nil
}

// erase empties slot i, unless it is in use or now belongs to a retained object.
func (c *Cache) erase(i int, retained map[[16]byte]bool) error {
	c.clearing.RLock()
	defer c.clearing.RUnlock()
	c.mu.Lock()
	if i >= len(c.slots) || c.slots[i].readers > 0 || c.pins[c.slots[i].key] > 0 || retained[c.slots[i].object] {
		c.mu.Unlock()
		return nil
	}
	old := c.slots[i].key
	if at, ok := c.slotByKey[old]; ok && at == i {
		delete(c.slotByKey, old)
	}
	c.slots[i].readers++
	c.mu.Unlock()
	err := c.write(i, slot{}, nil)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.slots[i].readers--
	if err == nil {
		c.slots[i] = slot{}
	}
	return err
}

// write writes a page and its index record. It pads a short page, so that nothing remains of the
// slot's previous page.
func (c *Cache) write(i int, s slot, data []byte) error {
	if len(data) < PageSize {
		data = append(slices.Clip(data), make([]byte, PageSize-len(data))...)
	}
	if _, err := c.pages.WriteAt(data, int64(i)*PageSize); err != nil {
		return err
	}
	_, err := c.index.WriteAt(s.encode(), int64(i)*recordSize)
	return err
}

// store writes a page into a free or evicted slot. The page is not cached if all slots are in
// use or the write fails.
func (c *Cache) store(k key, data []byte) {
	// Room is called without a lock, because it may wait for a caller of Clear.
	belowLimit := c.UsedBytes()/PageSize < int64(c.limit())
	diskFull := belowLimit && c.Room != nil && !c.Room()
	c.clearing.RLock()
	defer c.clearing.RUnlock()
	c.mu.Lock()
	c.diskFull = diskFull
	i := c.allocateSlotLocked()
	c.mu.Unlock()
	if i < 0 {
		return
	}
	s := slot{key: k, length: uint32(len(data)), sum: crc32.Checksum(data, durable.Castagnoli), checked: true}
	err := c.write(i, s, data)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.slots[i].readers--
	if err != nil {
		c.metrics.writeFailures.Inc()
		return
	}
	c.slots[i] = s
	c.slotByKey[k] = i
}

// allocateSlotLocked returns a slot for a new page, or -1 if all slots are in use. The slot
// has one reader until the page has been written. A slot that was used since the CLOCK hand
// last passed gets a second chance.
func (c *Cache) allocateSlotLocked() int {
	if len(c.slots) < c.limit() && !c.diskFull {
		c.slots = append(c.slots, slot{readers: 1})
		return len(c.slots) - 1
	}
	for range 2 * len(c.slots) {
		i := c.hand
		c.hand = (c.hand + 1) % len(c.slots)
		s := &c.slots[i]
		if s.readers > 0 || c.pins[s.key] > 0 {
			continue
		}
		if s.used {
			s.used = false
			continue
		}
		if at, ok := c.slotByKey[s.key]; ok && at == i {
			delete(c.slotByKey, s.key)
			c.metrics.evicted.Inc()
		}
		*s = slot{readers: 1}
		return i
	}
	return -1
}

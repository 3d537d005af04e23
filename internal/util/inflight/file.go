// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package inflight records in-flight operations in a memory-mapped file, like Prometheus's active
// query tracker. The kernel preserves the file's contents if the process is killed, so the next
// process can report which operations were running at the time.
package inflight

import (
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cespare/xxhash/v2"
	"github.com/edsrzf/mmap-go"
)

// The file consists of a header and fixed-size slots. The first byte of a slot is its state, which
// is written last. Numbers are little-endian.
const (
	magic      = "deucalion active 1\n"
	headerSize = 128
	slotSize   = 512
	slots      = 1024

	atRun, atBegan, atBeat, atUsed, atLimit, atClosed = 32, 48, 56, 64, 72, 80 // Offsets in the header.

	atSince, atID, atLength, atText = 8, 16, 24, 26 // Offsets in a slot.
	maxText                         = slotSize - atText
)

// Slot states.
const (
	slotFree  = 0
	slotKnown = 1 // The same operation has completed before.
	slotFirst = 2
)

// File records the in-flight operations of this process. Safe for concurrent use. A nil *File is
// valid and records nothing.
type File struct {
	m    mmap.MMap
	f    *os.File
	run  string
	free chan int

	mu     sync.RWMutex // read-locked while the mapping is in use
	closed atomic.Bool
}

// Open replaces the named file with an empty one. If the previous process crashed, Open also
// returns a description of the crash; otherwise that result is nil.
func Open(name string) (*File, *Crash, error) {
	last, err := read(name)
	if err != nil {
		return nil, nil, err
	}
	// Remove the file instead of truncating it, which would crash any process that still has it
	// mapped.
	if err := os.Remove(name); err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, last, err
	}
	f, err := os.OpenFile(name, os.O_CREATE|os.O_RDWR|os.O_EXCL, 0o666)
	if err != nil {
		return nil, last, err
	}
	// Write zeros instead of creating a sparse file, because touching an unallocated page on a full
	// disk would crash the process.
	if _, err := f.Write(make([]byte, headerSize+slots*slotSize)); err != nil {
		return nil, last, errors.Join(err, f.Close())
	}
	m, err := mmap.Map(f, mmap.RDWR, 0)
	if err != nil {
		return nil, last, errors.Join(fmt.Errorf("map %s: %w", name, err), f.Close())
	}
	out := &File{m: m, f: f, run: rand.Text()[:atBegan-atRun], free: make(chan int, slots)}
	for i := range slots {
		out.free <- headerSize + i*slotSize
	}
	copy(m[atRun:], out.run)
	put(m, atBegan, time.Now().UnixMilli())
	out.Beat(0, 0)
	copy(m, magic)
	return out, last, nil
}

func put(b []byte, at int, n int64) { binary.LittleEndian.PutUint64(b[at:], uint64(n)) }
func get(b []byte, at int) int64    { return int64(binary.LittleEndian.Uint64(b[at:])) }

// Run returns the random ID that identifies this run of the process.
func (f *File) Run() string {
	if f == nil {
		return ""
	}
	return f.run
}

// ID returns a hash that identifies an operation by its kind and its untruncated name.
func ID(kind, name string) uint64 {
	var d xxhash.Digest
	d.Reset()
	_, _ = d.WriteString(kind) // never fails
	_, _ = d.Write([]byte{0})
	_, _ = d.WriteString(name)
	return d.Sum64()
}

// Begin records the start of an operation and returns the slot to pass to File.End. isFirst
// indicates that the same operation has never completed before. If all slots are in use, the
// operation is not recorded.
func (f *File) Begin(id uint64, kind, name string, isFirst bool) (slot int) {
	if f == nil {
		return 0
	}
	select {
	case slot = <-f.free:
	default:
		return 0
	}
	f.mu.RLock()
	defer f.mu.RUnlock()
	if f.closed.Load() {
		return 0
	}
	b := f.m[slot : slot+slotSize]
	put(b, atSince, time.Now().UnixMilli())
	put(b, atID, int64(id))
	n := copy(b[atText:], kind)
	b[atText+n] = 0
	n++
	n += copy(b[atText+n:], Truncate(name, maxText-n))
	binary.LittleEndian.PutUint16(b[atLength:], uint16(n))
	b[0] = slotKnown
	if isFirst {
		b[0] = slotFirst
	}
	return slot
}

// End records that the operation in slot has finished.
func (f *File) End(slot int) {
	if f == nil || slot == 0 {
		return
	}
	f.mu.RLock()
	defer f.mu.RUnlock()
	if !f.closed.Load() {
		f.m[slot] = slotFree
		f.free <- slot
	}
}

// Beat records a heartbeat with the current memory use and limit. The next process uses it to
// report when this one crashed and whether it ran out of memory.
func (f *File) Beat(used, limit int64) {
	if f == nil {
		return
	}
	f.mu.RLock()
	defer f.mu.RUnlock()
	if !f.closed.Load() {
		put(f.m, atBeat, time.Now().UnixMilli())
		put(f.m, atUsed, used)
		put(f.m, atLimit, limit)
	}
}

// Close records a clean exit and closes the file.
func (f *File) Close() error {
	if f == nil || f.closed.Swap(true) {
		return nil
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.m[atClosed] = 1
	return errors.Join(f.m.Unmap(), f.f.Close())
}

// Truncate truncates s to at most n bytes without splitting a UTF-8 sequence.
func Truncate(s string, n int) string {
	if len(s) <= n {
		return s
	}
	for n > 0 && s[n]&0xc0 == 0x80 {
		n--
	}
	return s[:n]
}

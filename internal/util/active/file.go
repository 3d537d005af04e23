// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package active keeps what a process is doing in a mapped file, as Prometheus does with its queries. The kernel keeps the file when the
// process is killed, so the next start can say what was under way.
package active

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

// The file is a head and slots of one size. A slot begins with its state, which is written last. Numbers are little endian.
const (
	magic    = "deucalion active 1\n"
	headSize = 128
	slotSize = 512
	slots    = 1024

	atRun, atBegan, atBeat, atUsed, atLimit, atEnded = 32, 48, 56, 64, 72, 80 // in the head

	atSince, atID, atLength, atText = 8, 16, 24, 26 // in a slot
	maxText                         = slotSize - atText
)

// States of a slot.
const (
	free  = 0
	known = 1 // such work has ended well before
	first = 2
)

// File is what this process is doing. Goroutine-safe; a nil one notes nothing.
type File struct {
	m    mmap.MMap
	f    *os.File
	run  string
	free chan int

	mu    sync.RWMutex // held for reading while the mapping is used
	ended atomic.Bool
}

// Open reads what the last process has left in the file, nil if it ended in an orderly way or there was none, and begins anew.
func Open(name string) (*File, *End, error) {
	last, err := read(name)
	if err != nil {
		return nil, nil, err
	}
	// A new file and not an empty one: should another process still have it mapped, that one would end.
	if err := os.Remove(name); err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, last, err
	}
	f, err := os.OpenFile(name, os.O_CREATE|os.O_RDWR|os.O_EXCL, 0o666)
	if err != nil {
		return nil, last, err
	}
	// Written and not only made longer: a page without a block on a full disk would end the process.
	if _, err := f.Write(make([]byte, headSize+slots*slotSize)); err != nil {
		return nil, last, errors.Join(err, f.Close())
	}
	m, err := mmap.Map(f, mmap.RDWR, 0)
	if err != nil {
		return nil, last, errors.Join(fmt.Errorf("map %s: %w", name, err), f.Close())
	}
	out := &File{m: m, f: f, run: rand.Text()[:atBegan-atRun], free: make(chan int, slots)}
	for i := range slots {
		out.free <- headSize + i*slotSize
	}
	copy(m[atRun:], out.run)
	put(m, atBegan, time.Now().UnixMilli())
	out.Beat(0, 0)
	copy(m, magic)
	return out, last, nil
}

func put(b []byte, at int, n int64) { binary.LittleEndian.PutUint64(b[at:], uint64(n)) }
func get(b []byte, at int) int64    { return int64(binary.LittleEndian.Uint64(b[at:])) }

// Run is the random name of this run of the process.
func (f *File) Run() string {
	if f == nil {
		return ""
	}
	return f.run
}

// ID names work, however long its name is.
func ID(kind, name string) uint64 {
	var d xxhash.Digest
	d.Reset()
	_, _ = d.WriteString(kind) // never fails
	_, _ = d.Write([]byte{0})
	_, _ = d.WriteString(name)
	return d.Sum64()
}

// Begin notes work, and returns what End needs. isFirst tells that no such work has ended well yet. What finds no slot is not noted.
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
	if f.ended.Load() {
		return 0
	}
	b := f.m[slot : slot+slotSize]
	put(b, atSince, time.Now().UnixMilli())
	put(b, atID, int64(id))
	n := copy(b[atText:], kind)
	b[atText+n] = 0
	n++
	n += copy(b[atText+n:], Cut(name, maxText-n))
	binary.LittleEndian.PutUint16(b[atLength:], uint16(n))
	b[0] = known
	if isFirst {
		b[0] = first
	}
	return slot
}

// End notes that the work is done.
func (f *File) End(slot int) {
	if f == nil || slot == 0 {
		return
	}
	f.mu.RLock()
	defer f.mu.RUnlock()
	if !f.ended.Load() {
		f.m[slot] = free
		f.free <- slot
	}
}

// Beat notes that the process lives, and how much memory it uses of how much: the next start tells when it ended, and whether for that.
func (f *File) Beat(used, limit int64) {
	if f == nil {
		return
	}
	f.mu.RLock()
	defer f.mu.RUnlock()
	if !f.ended.Load() {
		put(f.m, atBeat, time.Now().UnixMilli())
		put(f.m, atUsed, used)
		put(f.m, atLimit, limit)
	}
}

// Close notes an orderly end.
func (f *File) Close() error {
	if f == nil || f.ended.Swap(true) {
		return nil
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.m[atEnded] = 1
	return errors.Join(f.m.Unmap(), f.f.Close())
}

// Cut shortens s to at most n bytes, at the end of a letter.
func Cut(s string, n int) string {
	if len(s) <= n {
		return s
	}
	for n > 0 && s[n]&0xc0 == 0x80 {
		n--
	}
	return s[:n]
}

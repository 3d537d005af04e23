// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package quarantine

// The code in inflight*.go records in-flight operations in a memory-mapped file, like Prometheus's
// active query tracker. The kernel preserves the file's contents if the process is killed, so the
// next process can report which operations were running at the time.

import (
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"sync"
	"time"

	"github.com/cespare/xxhash/v2"
	"github.com/edsrzf/mmap-go"

	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/internal/fileutil"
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

// remapInterval is the time between attempts to create the file after a failure.
const remapInterval = time.Minute

// InflightFile records the in-flight operations of this process. Safe for concurrent use. A nil
// *InflightFile is valid and records nothing.
type InflightFile struct {
	name    string
	run     string
	began   time.Time
	free    chan int
	onError func(error)

	mu sync.RWMutex // read-locked while the mapping is in use
	m  mmap.MMap    // nil after a failure and after Close

	// fileMu serializes the creation and removal of the file. Operations do not wait for that I/O.
	fileMu  sync.Mutex
	retryAt time.Time // zero unless the file has to be created again
}

// OpenInflight replaces the named file with an empty one. If the previous process crashed,
// OpenInflight also returns a description of the crash; otherwise that result is nil.
//
// A node must run on a full disk, so failures are only passed to onError. Nothing is recorded after
// a failed write, until Beat succeeds in creating the file again.
func OpenInflight(name string, onError func(error)) (*InflightFile, *protocol.InflightCrash) {
	last, err := read(name)
	if err != nil {
		onError(err)
	}
	f := &InflightFile{name: name, run: rand.Text()[:atBegan-atRun], began: time.Now(), free: make(chan int, slots), onError: onError}
	for i := range slots {
		f.free <- headerSize + i*slotSize
	}
	if err := f.create(); err != nil {
		f.discard(err)
	}
	return f, last
}

// create replaces the file with an empty one, and maps it.
func (f *InflightFile) create() error {
	// Remove the file instead of truncating it, because another process may still have it mapped.
	if err := os.RemoveAll(f.name); err != nil {
		return err
	}
	file, err := os.OpenFile(f.name, os.O_CREATE|os.O_RDWR|os.O_EXCL, 0o666)
	if err != nil {
		return err
	}
	defer file.Close() // The mapping outlives the descriptor.
	// The file is not sparse, so that most file systems can update it when they are full.
	content := make([]byte, headerSize+slots*slotSize)
	copy(content, magic)
	copy(content[atRun:], f.run)
	put(content, atBegan, f.began.UnixMilli())
	put(content, atBeat, time.Now().UnixMilli())
	if _, err := file.Write(content); err != nil {
		return err
	}
	m, err := mmap.Map(file, mmap.RDWR, 0)
	if err != nil {
		return fmt.Errorf("map %s: %w", f.name, err)
	}
	f.swapMapping(m)
	f.retryAt = time.Time{}
	return nil
}

// discard removes the file after a failure. Outdated contents would make the next process report a
// crash after a clean exit, and blame operations that had finished.
func (f *InflightFile) discard(cause error) {
	f.retryAt = time.Now().Add(remapInterval)
	f.onError(errors.Join(cause, os.RemoveAll(f.name)))
}

func (f *InflightFile) retryIfDue() {
	f.fileMu.Lock()
	defer f.fileMu.Unlock()
	if f.retryAt.IsZero() || time.Now().Before(f.retryAt) {
		return
	}
	if err := f.create(); err != nil {
		f.discard(err)
	}
}

func (f *InflightFile) swapMapping(m mmap.MMap) (old mmap.MMap) {
	f.mu.Lock()
	defer f.mu.Unlock()
	old, f.m = f.m, m
	return old
}

// update calls write with the contents of the file, if it is mapped.
func (f *InflightFile) update(write func(m []byte)) {
	err := fileutil.CatchWriteFault(func() {
		f.mu.RLock()
		defer f.mu.RUnlock()
		if f.m != nil {
			write(f.m)
		}
	})
	if err == nil {
		return
	}
	f.fileMu.Lock()
	defer f.fileMu.Unlock()
	m := f.swapMapping(nil)
	if m != nil {
		f.discard(errors.Join(err, m.Unmap()))
	}
}

func put(b []byte, at int, n int64) { binary.LittleEndian.PutUint64(b[at:], uint64(n)) }
func get(b []byte, at int) int64    { return int64(binary.LittleEndian.Uint64(b[at:])) }

// Run returns the random ID that identifies this run of the process.
func (f *InflightFile) Run() string {
	if f == nil {
		return ""
	}
	return f.run
}

// InflightID returns a hash that identifies an operation by its kind and its untruncated name.
func InflightID(kind, name string) uint64 {
	var d xxhash.Digest
	d.Reset()
	_, _ = d.WriteString(kind) // never fails
	_, _ = d.Write([]byte{0})
	_, _ = d.WriteString(name)
	return d.Sum64()
}

// Begin records the start of an operation and returns the slot to pass to InflightFile.End. isFirst
// indicates that the same operation has never completed before. If all slots are in use, the
// operation is not recorded.
func (f *InflightFile) Begin(id uint64, kind, name string, isFirst bool) (slot int) {
	if f == nil {
		return 0
	}
	select {
	case slot = <-f.free:
	default:
		return 0
	}
	f.update(func(m []byte) {
		b := m[slot : slot+slotSize]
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
	})
	return slot
}

// End records that the operation in slot has finished.
func (f *InflightFile) End(slot int) {
	if f == nil || slot == 0 {
		return
	}
	f.update(func(m []byte) {
		m[slot] = slotFree
		clear(m[slot+atText : slot+slotSize]) // A query can name a label value that is deleted later.
	})
	f.free <- slot
}

// Beat records a heartbeat with the current memory use and limit. The next process uses it to
// report when this one crashed and whether it ran out of memory.
func (f *InflightFile) Beat(used, limit int64) {
	if f == nil {
		return
	}
	f.retryIfDue()
	f.update(func(m []byte) {
		put(m, atBeat, time.Now().UnixMilli())
		put(m, atUsed, used)
		put(m, atLimit, limit)
	})
}

// Close records a clean exit and closes the file.
func (f *InflightFile) Close() error {
	if f == nil {
		return nil
	}
	f.fileMu.Lock()
	defer f.fileMu.Unlock()
	f.retryAt = time.Time{}
	m := f.swapMapping(nil)
	if m == nil {
		return nil
	}
	if err := fileutil.CatchWriteFault(func() { m[atClosed] = 1 }); err != nil {
		f.onError(errors.Join(err, os.RemoveAll(f.name))) // A missing file also means a clean exit.
	}
	return m.Unmap()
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

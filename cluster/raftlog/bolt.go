// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package raftlog

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/fnv"
	"io"
	"os"
	"time"

	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"go.etcd.io/bbolt"
	bbolterrors "go.etcd.io/bbolt/errors"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/internal/fileutil"
)

// openBolt creates or verifies a bbolt file, and opens it with raft-boltdb; see checkBolt. inspect
// runs further checks and may be nil. If the file is corrupt, the error is a *CorruptionError for
// the given part.
//
// All writes are synced except the freelist, which bbolt can rebuild. After a few log truncations,
// writing the freelist would cost more than writing the entries.
func openBolt(path, part string, inspect func(*bbolt.Tx) error) (*raftboltdb.BoltStore, error) {
	options := bbolt.Options{Timeout: time.Second, NoFreelistSync: true, FreelistType: bbolt.FreelistMapType}
	info, err := os.Stat(path)
	if errors.Is(err, os.ErrNotExist) || err == nil && info.Size() == 0 {
		err = createBolt(path, options)
	}
	if err != nil {
		return nil, err
	}
	durable.Evict(path)
	var store *raftboltdb.BoltStore
	err = catchPanic(func() (err error) {
		if err := inspectBolt(path, options, inspect); err != nil {
			return err
		}
		store, err = raftboltdb.New(raftboltdb.Options{Path: path, BoltOptions: &options})
		return err
	})
	if err != nil {
		return nil, boltError(path, part, err)
	}
	return store, nil
}

// createBolt creates an empty database under a temporary name, because a crash while bbolt writes
// the first pages leaves a file that is indistinguishable from a corrupt one.
func createBolt(path string, options bbolt.Options) error {
	tmp := path + durable.TmpSuffix
	if err := os.RemoveAll(tmp); err != nil {
		return err
	}
	db, err := bbolt.Open(tmp, 0o600, &options)
	if err != nil {
		return err
	}
	if err := db.Close(); err != nil {
		return err
	}
	return durable.Rename(tmp, path)
}

func boltError(path, part string, err error) error {
	switch {
	case errors.Is(err, bbolterrors.ErrTimeout):
		return fmt.Errorf("%s is locked: another process is using this data directory: %w", path, err)
	case durable.IsSystemError(err), errors.Is(err, entry.ErrNewer):
		return fmt.Errorf("%s: %w", path, err)
	}
	return &CorruptionError{part, path, err}
}

// catchPanic calls fn and converts a panic or memory fault into an error. The underlying stores do
// not validate the lengths, offsets and page numbers that they read from disk.
func catchPanic(fn func() error) (err error) {
	defer func() {
		switch r := recover().(type) {
		case nil:
		case error:
			err = r
		default:
			err = fmt.Errorf("panic: %v", r)
		}
	}()
	fault := fileutil.CatchFault(func() { err = fn() })
	return cmp.Or(fault, err)
}

// inspectBolt verifies a file while holding its lock, so that no other process can write to it.
func inspectBolt(path string, options bbolt.Options, inspect func(*bbolt.Tx) error) error {
	options.ReadOnly = true
	db, err := bbolt.Open(path, 0o600, &options)
	if err != nil {
		return err
	}
	defer db.Close()
	if err := checkBolt(path); err != nil || inspect == nil {
		return err
	}
	return db.View(inspect)
}

// Layout of a version 2 bbolt file. The file consists of pages, each with a header (ID, flags,
// count, overflow) followed by its elements. The first two pages are meta pages.
const (
	boltMagic      = 0xED0CDAED
	boltHeaderSize = 16 // Size of a page header, an element and a bucket header.
	boltBranch     = 0x01
	boltLeaf       = 0x02
	boltFreelist   = 0x10
	boltNoFreelist = ^uint64(0)
)

var le = binary.LittleEndian

// boltPages walks the pages of a bbolt file. Opening the file for writing does the same walk, but
// on a separate goroutine, where a corrupt page causes a panic that crashes the process. boltPages
// panics too, but on the caller's goroutine, so checkBolt can recover.
type boltPages struct {
	file     io.ReaderAt
	pageSize uint64
	high     uint64          // High-water mark: the number of pages in use.
	seen     map[uint64]bool // Pages visited so far.
	// skipLeaves visits the leaves below a branch without reading their contents. They hold nearly all
	// of the data, and in raft-boltdb no nested bucket.
	skipLeaves bool
}

// checkBolt verifies the structure of a bbolt file, but not the stored values. It returns an error
// if a page has the wrong type, is referenced twice or is unreachable, or if keys are out of order.
// It also reports a corrupt meta page, for which bbolt would silently roll back to the previous
// transaction.
func checkBolt(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	return catchPanic(func() error {
		walkBolt(f)
		return nil
	})
}

// walkBolt visits all pages of a bbolt file that are in use or on a stored freelist. It panics if the
// file is corrupt.
func walkBolt(f io.ReaderAt) *boltPages {
	p := &boltPages{file: f}
	p.walkFile()
	return p
}

func (p *boltPages) walkFile() {
	p.seen = map[uint64]bool{0: true, 1: true}
	root, freelist := p.meta()
	p.walk(p.page(root), &keyOrder{})
	if freelist != boltNoFreelist {
		p.checkFreelist(p.page(freelist))
	}
}

// must panics with the formatted error unless ok is true.
func must(ok bool, format string, args ...any) {
	if !ok {
		panic(fmt.Errorf(format, args...))
	}
}

func (p *boltPages) meta() (root, freelist uint64) {
	var newest uint64
	for i := range uint64(2) {
		m := p.read(i*p.pageSize+boltHeaderSize, 64)
		sum := fnv.New64a()
		_, _ = sum.Write(m[:56])
		must(le.Uint32(m) == boltMagic && le.Uint64(m[56:]) == sum.Sum64(), "meta page %d: %w", i, durable.ErrChecksum)
		if tx := le.Uint64(m[48:]); i == 0 || tx > newest {
			newest, p.pageSize = tx, uint64(le.Uint32(m[8:]))
			root, freelist, p.high = le.Uint64(m[16:]), le.Uint64(m[32:]), le.Uint64(m[40:])
		}
	}
	p.read(p.high*p.pageSize-1, 1) // Check that the file is not truncated.
	return root, freelist
}

func (p *boltPages) read(off, n uint64) []byte {
	b := make([]byte, n)
	_, err := p.file.ReadAt(b, int64(off))
	must(err == nil, "read %d bytes at %d: %w", n, off, err)
	return b
}

// visit marks a page as visited.
func (p *boltPages) visit(id uint64) {
	must(id < p.high && !p.seen[id], "page %d: out of bounds or referenced twice", id)
	p.seen[id] = true
}

// page returns the contents of page id, including its overflow pages.
func (p *boltPages) page(id uint64) []byte {
	size, _ := p.visitPage(id)
	return p.read(id*p.pageSize, size)
}

// visitPage marks page id and its overflow pages as visited, and reads only the header.
func (p *boltPages) visitPage(id uint64) (size uint64, isLeaf bool) {
	p.visit(id)
	head := p.read(id*p.pageSize, boltHeaderSize)
	must(le.Uint64(head) == id, "page %d: corrupt header", id)
	overflow := uint64(le.Uint32(head[12:]))
	for i := range overflow {
		p.visit(id + 1 + i)
	}
	return (1 + overflow) * p.pageSize, le.Uint16(head[8:]) == boltLeaf
}

// keyOrder checks that the keys of one bucket ascend. If bbolt finds a key out of order, it closes
// the transaction that its own walk is still using, which can crash the process.
//
// Test: TestBoltKeysOutOfOrder.
type keyOrder struct {
	last      []byte
	mayRepeat bool // The first key of a page may equal the key that points to the page.
}

func (o *keyOrder) next(key []byte) {
	order := bytes.Compare(o.last, key)
	must(order < 0 || order == 0 && o.mayRepeat, "keys are out of order")
	o.last, o.mayRepeat = key, false
}

// walk visits the B+tree rooted at page, including nested buckets.
func (p *boltPages) walk(page []byte, keys *keyOrder) {
	flags, count := le.Uint16(page[8:]), int(le.Uint16(page[10:]))
	must(flags == boltBranch || flags == boltLeaf, "page is neither a branch nor a leaf")
	for i := range count {
		e := page[(1+i)*boltHeaderSize:]
		field := func(at int) uint64 { return uint64(le.Uint32(e[at:])) }
		if flags == boltBranch {
			keys.next(e[field(0) : field(0)+field(4)])
			child := le.Uint64(e[8:])
			size, isLeaf := p.visitPage(child)
			if isLeaf && p.skipLeaves {
				continue
			}
			keys.mayRepeat = true
			p.walk(p.read(child*p.pageSize, size), keys)
			keys.mayRepeat = false
			continue
		}
		start := field(4) + field(8) // The value follows the key.
		keys.next(e[field(4):start])
		end := start + field(12)
		value := e[start:end:end]
		switch kind := field(0); kind {
		case 0:
		case 1: // A bucket: root page ID and sequence, followed by the page if it is inline.
			if root := le.Uint64(value); root != 0 {
				p.walk(p.page(root), &keyOrder{})
			} else {
				p.walk(value[boltHeaderSize:], &keyOrder{})
			}
		default:
			must(false, "leaf element has unknown flags %d", kind)
		}
	}
}

// checkFreelist checks that the freelist holds exactly the unvisited pages. This matters because
// bbolt overwrites free pages.
func (p *boltPages) checkFreelist(page []byte) {
	must(le.Uint16(page[8:]) == boltFreelist, "freelist page has the wrong type")
	count, ids := uint64(le.Uint16(page[10:])), page[boltHeaderSize:]
	if count == 0xFFFF {
		count, ids = le.Uint64(ids), ids[8:]
	}
	for i := range count {
		p.visit(le.Uint64(ids[8*i:]))
	}
	must(uint64(len(p.seen)) == p.high, "some pages are neither in use nor on the freelist")
}

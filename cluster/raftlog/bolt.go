// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package raftlog

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/fnv"
	"io"
	"os"
	"runtime/debug"
	"time"

	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"go.etcd.io/bbolt"
	bbolterrors "go.etcd.io/bbolt/errors"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/internal/util/durable"
)

// openBolt opens a bbolt store that is durable: only the free list, which can be rebuilt, is not written. Writing it
// costs more than the entries themselves once the log has been truncated a few times. What is on the disk is checked
// first, see checkBolt; inspect may be nil. The error is a *Damage of part if the file is to blame.
func openBolt(path, part string, inspect func(*bbolt.Tx) error) (b *raftboltdb.BoltStore, err error) {
	options := bbolt.Options{Timeout: time.Second, NoFreelistSync: true, FreelistType: bbolt.FreelistMapType}
	err = recovered(func() (err error) {
		if fi, err := os.Stat(path); err == nil && fi.Size() > 0 {
			if err := inspectBolt(path, options, inspect); err != nil {
				return err
			}
		}
		b, err = raftboltdb.New(raftboltdb.Options{Path: path, BoltOptions: &options})
		return err
	})
	if err != nil {
		return nil, boltError(path, part, err)
	}
	return b, nil
}

func boltError(path, part string, err error) error {
	switch {
	case errors.Is(err, bbolterrors.ErrTimeout):
		return fmt.Errorf("%s is locked: another process uses this data directory: %w", path, err)
	case durable.Refused(err), errors.Is(err, entry.ErrNewer):
		return fmt.Errorf("%s: %w", path, err)
	}
	return &Damage{part, path, err}
}

// recovered turns a panic of fn into an error. The stores take what they read on trust: lengths, offsets, page numbers
// into a memory map.
func recovered(fn func() error) (err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		switch r := recover().(type) {
		case nil:
		case error:
			err = r
		default:
			err = fmt.Errorf("panic: %v", r)
		}
	}()
	return fn()
}

// inspectBolt checks a file while nobody can write to it.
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

// Layout of a bbolt file, version 2: pages, each with a header (id, flags, count, overflow) before its elements, the first
// two of them meta pages.
const (
	boltMagic    = 0xED0CDAED
	boltHead     = 16 // bytes of the header of a page, of an element, and of a bucket
	boltBranch   = 0x01
	boltLeaf     = 0x02
	boltFreelist = 0x10
	boltNoList   = ^uint64(0)
)

var le = binary.LittleEndian

// boltPages walks a bbolt file as opening it for writing does, which panics on a goroutine of its own at the first page
// that is not what it should be, and so ends the process. This panics too, where checkBolt recovers.
type boltPages struct {
	file     io.ReaderAt
	pageSize uint64
	high     uint64          // pages in use
	seen     map[uint64]bool // pages reached
}

// checkBolt returns an error if a meta page is damaged (bbolt would silently go back to the transaction before), or if
// a page is reached twice or not at all, or is of the wrong kind. It does not know what values should be.
func checkBolt(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	return recovered(func() error {
		p := &boltPages{file: f, seen: map[uint64]bool{0: true, 1: true}}
		root, freelist := p.meta()
		p.walk(p.page(root))
		if freelist != boltNoList {
			p.free(p.page(freelist))
		}
		return nil
	})
}

// need panics if something is not as it should be.
func need(ok bool, format string, args ...any) {
	if !ok {
		panic(fmt.Errorf(format, args...))
	}
}

func (p *boltPages) meta() (root, freelist uint64) {
	var newest uint64
	for i := range uint64(2) {
		m := p.read(i*p.pageSize+boltHead, 64)
		sum := fnv.New64a()
		_, _ = sum.Write(m[:56])
		need(le.Uint32(m) == boltMagic && le.Uint64(m[56:]) == sum.Sum64(), "meta page %d: %w", i, durable.ErrSum)
		if tx := le.Uint64(m[48:]); i == 0 || tx > newest {
			newest, p.pageSize = tx, uint64(le.Uint32(m[8:]))
			root, freelist, p.high = le.Uint64(m[16:]), le.Uint64(m[32:]), le.Uint64(m[40:])
		}
	}
	p.read(p.high*p.pageSize-1, 1) // the file is as long as it says
	return root, freelist
}

func (p *boltPages) read(off, n uint64) []byte {
	b := make([]byte, n)
	_, err := p.file.ReadAt(b, int64(off))
	need(err == nil, "read %d bytes at %d: %w", n, off, err)
	return b
}

// reach takes note of a page.
func (p *boltPages) reach(id uint64) {
	need(id < p.high && !p.seen[id], "page %d: out of bounds, or reached twice", id)
	p.seen[id] = true
}

// page returns page id with its overflow.
func (p *boltPages) page(id uint64) []byte {
	p.reach(id)
	head := p.read(id*p.pageSize, boltHead)
	need(le.Uint64(head) == id, "page %d: damaged header", id)
	overflow := uint64(le.Uint32(head[12:]))
	for i := range overflow {
		p.reach(id + 1 + i)
	}
	return p.read(id*p.pageSize, (1+overflow)*p.pageSize)
}

// walk follows a tree, and the trees of the buckets in it.
func (p *boltPages) walk(page []byte) {
	flags, count := le.Uint16(page[8:]), int(le.Uint16(page[10:]))
	need(flags == boltBranch || flags == boltLeaf, "a page is neither branch nor leaf")
	for i := range count {
		e := page[(1+i)*boltHead:]
		field := func(at int) uint64 { return uint64(le.Uint32(e[at:])) }
		if flags == boltBranch {
			_ = e[:field(0)+field(4)] // up to the end of the key
			p.walk(p.page(le.Uint64(e[8:])))
			continue
		}
		start := field(4) + field(8) // behind the key
		end := start + field(12)
		value := e[start:end:end]
		switch kind := field(0); kind {
		case 0:
		case 1: // a bucket: the root page and a sequence, then the page itself if it is small
			if root := le.Uint64(value); root != 0 {
				p.walk(p.page(root))
			} else {
				p.walk(value[boltHead:])
			}
		default:
			need(false, "a value is of kind %d", kind)
		}
	}
}

// free checks that the list of free pages holds all that was not reached, and nothing else: bbolt writes into them.
func (p *boltPages) free(page []byte) {
	need(le.Uint16(page[8:]) == boltFreelist, "the free list is something else")
	count, ids := uint64(le.Uint16(page[10:])), page[boltHead:]
	if count == 0xFFFF {
		count, ids = le.Uint64(ids), ids[8:]
	}
	for i := range count {
		p.reach(le.Uint64(ids[8*i:]))
	}
	need(uint64(len(p.seen)) == p.high, "the free list lacks pages")
}

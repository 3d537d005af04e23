// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package raftlog

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"github.com/hashicorp/raft-wal/types"
	"go.etcd.io/bbolt"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/internal/testkit/plant"
	"github.com/deucaliondb/deucalion/internal/util/durable"
)

const (
	// sumVersion is the first byte of an entry's extensions in the store, sumBytes the length of what is put before
	// the extensions that Raft gave: the version and a CRC-32C.
	sumVersion = 1
	sumBytes   = 1 + 4
)

// sumLog gives every entry a checksum: neither log store verifies what it reads back, and Raft would apply, or send to
// others, whatever a flipped bit has made of an entry. The sum travels in the extensions of the stored copy only. It also
// keeps the mark of the log's end.
type sumLog struct {
	LogStore
	dir string // for messages
	end *endMark
}

// entrySum covers all of an entry that Raft acts on, with ext in place of what the store holds as extensions.
func entrySum(l *raft.Log, ext []byte) uint32 {
	var head [25]byte
	binary.BigEndian.PutUint64(head[0:], l.Index)
	binary.BigEndian.PutUint64(head[8:], l.Term)
	binary.BigEndian.PutUint64(head[16:], uint64(len(l.Data)))
	head[24] = byte(l.Type)
	c := crc32.Update(0, durable.Castagnoli, head[:])
	c = crc32.Update(c, durable.Castagnoli, l.Data)
	return crc32.Update(c, durable.Castagnoli, ext)
}

func (s *sumLog) StoreLog(l *raft.Log) error { return s.StoreLogs([]*raft.Log{l}) }

// StoreLogs implements raft.LogStore. The given entries stay as they are: Raft replicates and caches them.
func (s *sumLog) StoreLogs(ls []*raft.Log) error {
	if len(ls) == 0 {
		return nil
	}
	summed := make([]*raft.Log, len(ls))
	for i, l := range ls {
		c := *l
		c.Extensions = withSum(entrySum(l, l.Extensions), l.Extensions)
		summed[i] = &c
	}
	if err := s.LogStore.StoreLogs(summed); err != nil {
		return err
	}
	last := ls[len(ls)-1]
	s.end.advance(last.Index, last.Term)
	return nil
}

// GetLog implements raft.LogStore. An entry that is there and cannot be trusted is ErrDamaged; one that cannot be read is
// another error.
func (s *sumLog) GetLog(i uint64, l *raft.Log) error {
	err := recovered(func() error { return s.LogStore.GetLog(i, l) })
	switch {
	case err == nil:
		err = verifyEntry(i, l)
	case errors.Is(err, raft.ErrLogNotFound), errors.Is(err, types.ErrClosed):
		return err
	}
	if errors.Is(err, entry.ErrNewer) || durable.Refused(err) {
		return fmt.Errorf("%s: entry %d: %w", s.dir, i, err)
	}
	if err != nil {
		return fmt.Errorf("%w: %s: entry %d: %w", durable.ErrDamaged, s.dir, i, err)
	}
	return nil
}

// withSum puts version and sum before b.
func withSum(sum uint32, b []byte) []byte {
	return append(binary.BigEndian.AppendUint32([]byte{sumVersion}, sum), b...)
}

// checkSum returns what withSum was given, if sum says the same of it. The error is entry.ErrNewer if a newer version of this
// program has made b. To be told from damage, versions above 1 keep version and CRC in their places, and the CRC goes on over
// the version byte.
func checkSum(b []byte, sum func([]byte) uint32) ([]byte, error) {
	if len(b) < sumBytes {
		return nil, errors.New("no checksum")
	}
	version, stored, rest := b[0], binary.BigEndian.Uint32(b[1:]), b[sumBytes:]
	right := sum(rest)
	switch {
	case version == sumVersion && stored == right:
		return rest, nil
	case version == sumVersion:
		return nil, durable.ErrSum
	case version > sumVersion && stored == newerSum(version, right):
		return nil, fmt.Errorf("%w: checksum of version %d; this node knows %d and must be upgraded", entry.ErrNewer, version, sumVersion)
	}
	return nil, errors.New("no checksum")
}

func newerSum(version byte, sum uint32) uint32 {
	return crc32.Update(sum, durable.Castagnoli, []byte{version})
}

// verifyEntry checks what the store gave for entry i, and takes the sum off.
func verifyEntry(i uint64, l *raft.Log) error {
	if l.Index != i {
		return fmt.Errorf("holds entry %d", l.Index)
	}
	ext, err := checkSum(l.Extensions, func(ext []byte) uint32 { return entrySum(l, ext) })
	if plant.IgnoreLogChecksum && errors.Is(err, durable.ErrSum) {
		ext, err = l.Extensions[sumBytes:], nil
	}
	if err != nil {
		return err
	}
	l.Extensions = ext
	if len(ext) == 0 {
		l.Extensions = nil
	}
	return nil
}

// DeleteRange implements raft.LogStore. The mark comes down before the tail of the log does, or a crash in between would
// look like damage.
func (s *sumLog) DeleteRange(lo, hi uint64) error {
	last, err := s.LastIndex()
	if err != nil {
		return err
	}
	if hi >= last {
		var before raft.Log
		if lo == 0 || s.GetLog(lo-1, &before) != nil {
			before = raft.Log{} // nothing is left, or nothing that could be relied on
		}
		if err := s.end.lower(before.Index, before.Term); err != nil {
			return err
		}
	}
	return s.LogStore.DeleteRange(lo, hi)
}

// Raft's keys in the stable store.
var (
	keyCurrentTerm  = []byte("CurrentTerm")
	keyLastVoteTerm = []byte("LastVoteTerm")
	keyLastVoteCand = []byte("LastVoteCand")
)

// sumStable gives every value of the stable store a checksum: a flipped bit in a term or a vote would let this node vote
// twice. The stored value is a version byte, the CRC-32C of key and value, and the value.
type sumStable struct {
	raft.StableStore
	file string
}

func stableSum(k, v []byte) uint32 {
	return crc32.Update(crc32.Update(uint32(len(k)), durable.Castagnoli, k), durable.Castagnoli, v)
}

func (s sumStable) Set(k, v []byte) error {
	return s.StableStore.Set(k, withSum(stableSum(k, v), v))
}

// Get implements raft.StableStore. The value of a key that was never set is nil.
func (s sumStable) Get(k []byte) ([]byte, error) {
	b, err := s.StableStore.Get(k)
	if err != nil {
		if err.Error() == raftboltdb.ErrKeyNotFound.Error() {
			err = nil
		}
		return nil, err
	}
	v, err := openStable(k, b)
	if errors.Is(err, entry.ErrNewer) {
		return nil, fmt.Errorf("%s: %w", s.file, err)
	}
	if err != nil {
		return nil, &Damage{PartStable, s.file, err}
	}
	return v, nil
}

func openStable(k, b []byte) ([]byte, error) {
	v, err := checkSum(b, func(v []byte) uint32 { return stableSum(k, v) })
	if err != nil {
		return nil, fmt.Errorf("value of %q: %w", k, err)
	}
	return v, nil
}

func (s sumStable) SetUint64(k []byte, v uint64) error {
	return s.Set(k, binary.BigEndian.AppendUint64(nil, v))
}

func (s sumStable) GetUint64(k []byte) (uint64, error) {
	b, err := s.Get(k)
	if err != nil || b == nil {
		return 0, err
	}
	if len(b) != 8 {
		return 0, &Damage{PartStable, s.file, fmt.Errorf("value of %q has %d bytes", k, len(b))}
	}
	return binary.BigEndian.Uint64(b), nil
}

// inspectStable verifies all of a stable store that has been in use: each value, and that none is missing which the
// others imply. A key that is gone is otherwise one that was never set.
func inspectStable(tx *bbolt.Tx) error {
	known := map[string]bool{
		string(keyLogStore): false, string(keyHealEntry): false,
		string(keyCurrentTerm): false, string(keyLastVoteTerm): false, string(keyLastVoteCand): false,
	}
	conf := tx.Bucket([]byte("conf"))
	if conf == nil {
		if k, _ := tx.Cursor().First(); k != nil {
			return errors.New("the bucket is missing")
		}
		return nil // a crash while it was made
	}
	n := 0
	err := conf.ForEach(func(k, v []byte) error {
		n++
		if _, ok := known[string(k)]; !ok {
			return fmt.Errorf("unknown key %q", k)
		}
		known[string(k)] = true
		_, err := openStable(k, v)
		return err
	})
	switch {
	case err != nil || n == 0:
		return err
	case !known[string(keyLogStore)],
		known[string(keyLastVoteTerm)] && !known[string(keyCurrentTerm)],
		known[string(keyLastVoteCand)] && !known[string(keyLastVoteTerm)]: // Raft writes them in this order
		return errors.New("a key is missing")
	}
	return nil
}

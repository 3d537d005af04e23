// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package raftlog

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"

	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"go.etcd.io/bbolt"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/internal/durable"
)

// Keys that hashicorp/raft uses in the stable store.
var (
	keyCurrentTerm  = []byte("CurrentTerm")
	keyLastVoteTerm = []byte("LastVoteTerm")
	keyLastVoteCand = []byte("LastVoteCand")
)

// stableBucket is the bucket in which raft-boltdb keeps a stable store.
var stableBucket = []byte("conf")

// checksumStable adds a checksum to every value in the stable store, because a flipped bit in the
// term or vote could make this node vote twice. A stored value consists of a version byte, the
// CRC-32C of the key and value, and the value.
type checksumStable struct {
	store interface {
		Get(k []byte) ([]byte, error)
		Set(k, v []byte) error
	}
	file string
}

func stableChecksum(k, v []byte) uint32 {
	return crc32.Update(crc32.Update(uint32(len(k)), durable.Castagnoli, k), durable.Castagnoli, v)
}

func (s checksumStable) Set(k, v []byte) error {
	return s.store.Set(k, withChecksum(stableChecksum(k, v), v))
}

// Get implements raft.StableStore. It returns nil for a key that was never set.
func (s checksumStable) Get(k []byte) ([]byte, error) {
	b, err := s.store.Get(k)
	if errors.Is(err, raftboltdb.ErrKeyNotFound) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	v, err := decodeStableValue(k, b)
	if errors.Is(err, entry.ErrNewer) {
		return nil, fmt.Errorf("%s: %w", s.file, err)
	}
	if err != nil {
		return nil, &CorruptionError{PartStable, s.file, err}
	}
	return v, nil
}

func decodeStableValue(k, b []byte) ([]byte, error) {
	v, err := verifyChecksum(b, func(v []byte) uint32 { return stableChecksum(k, v) })
	if err != nil {
		return nil, fmt.Errorf("value of %q: %w", k, err)
	}
	return v, nil
}

func (s checksumStable) SetUint64(k []byte, v uint64) error {
	return s.Set(k, binary.BigEndian.AppendUint64(nil, v))
}

func (s checksumStable) GetUint64(k []byte) (uint64, error) {
	b, err := s.Get(k)
	if err != nil || b == nil {
		return 0, err
	}
	if len(b) != 8 {
		return 0, &CorruptionError{PartStable, s.file, fmt.Errorf("value of %q has %d bytes", k, len(b))}
	}
	return binary.BigEndian.Uint64(b), nil
}

// inspectStable verifies every value in an existing stable store. It also checks for missing keys
// whose presence the other keys imply, because a lost key would otherwise look as if it had never
// been set.
func inspectStable(tx *bbolt.Tx) error {
	known := map[string]bool{
		string(keyLogStore): false, string(keyRepairEntry): false,
		string(keyCurrentTerm): false, string(keyLastVoteTerm): false, string(keyLastVoteCand): false,
	}
	conf := tx.Bucket(stableBucket)
	if conf == nil {
		if k, _ := tx.Cursor().First(); k != nil {
			return errors.New("bbolt bucket is missing")
		}
		return nil // The process crashed while creating the store.
	}
	n := 0
	err := conf.ForEach(func(k, v []byte) error {
		n++
		if _, ok := known[string(k)]; !ok {
			return fmt.Errorf("unknown key %q", k)
		}
		known[string(k)] = true
		_, err := decodeStableValue(k, v)
		return err
	})
	switch {
	case err != nil || n == 0:
		return err
	case !known[string(keyLogStore)],
		known[string(keyLastVoteTerm)] && !known[string(keyCurrentTerm)],
		// The reverse, a vote term without a candidate, can result from a crash; see orderedVotes.
		known[string(keyLastVoteCand)] && !known[string(keyLastVoteTerm)]:
		return errors.New("a key is missing")
	}
	return nil
}

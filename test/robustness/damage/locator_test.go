// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package damage_test

import (
	"bytes"
	"encoding/binary"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
	"go.etcd.io/bbolt"

	"github.com/deucaliondb/deucalion/test/framework/local"
)

// A locator returns the offset of the byte to corrupt in b, the content of one of n's files.
type locator func(t *testing.T, n *local.Server, b []byte) int

// atFraction locates the byte at fraction x of the file's non-zero bytes. Zeros are skipped because
// files are preallocated.
func atFraction(x float64) locator {
	return func(_ *testing.T, _ *local.Server, b []byte) int {
		var written []int
		for i, x := range b {
			if x != 0 {
				written = append(written, i)
			}
		}
		return written[int(x*float64(len(written)-1))]
	}
}

func atOffset(i int) locator { return func(*testing.T, *local.Server, []byte) int { return i } }

// inPort locates the last digit of the first port in a JSON object of addresses.
func inPort(t *testing.T, _ *local.Server, b []byte) int {
	t.Helper()
	i := bytes.Index(b, []byte(`":"`)) + len(`":"`)
	return i + bytes.IndexByte(b[i:], '"') - 1
}

// entries parses a raft-wal segment and returns the start and end offset of each entry by log
// index. A segment is a header followed by frames. Each frame has a type, a length and a payload,
// and the payload of an entry starts with its index.
func entries(t *testing.T, b []byte) map[uint64][]int {
	t.Helper()
	const header, frame, entry, index, commit = 32, 8, 1, 2, 3
	out := map[uint64][]int{}
	for at := header; at+frame <= len(b) && b[at] != 0; {
		n := int(binary.LittleEndian.Uint32(b[at+4:]))
		switch b[at] {
		case entry:
			i, _ := binary.Uvarint(b[at+frame:])
			out[i] = []int{at + frame, at + frame + n}
		case index:
		case commit:
			n = 0
		default:
			t.Fatalf("unknown frame type %d at offset %d", b[at], at)
		}
		at += frame + (n+frame-1)/frame*frame
	}
	require.NotEmpty(t, out)
	return out
}

// inLongestEntry locates the middle of the longest log entry after the newest snapshot or, if after
// is false, of the longest entry that the snapshot covers.
func inLongestEntry(after bool) locator {
	return func(t *testing.T, n *local.Server, b []byte) int {
		t.Helper()
		snapshot := newestSnapshot(t, n)
		from, to := 0, 0
		for i, x := range entries(t, b) {
			if i > snapshot == after && x[1]-x[0] > to-from {
				from, to = x[0], x[1]
			}
		}
		require.Greater(t, to-from, 100, "entry size in bytes")
		return (from + to) / 2
	}
}

// inLastEntry locates the middle of the last log entry.
func inLastEntry(t *testing.T, _ *local.Server, b []byte) int {
	t.Helper()
	newest := uint64(0)
	all := entries(t, b)
	for i := range all {
		newest = max(newest, i)
	}
	return (all[newest][0] + all[newest][1]) / 2
}

// inCurrentTerm locates the value of the current term in a bbolt file. It searches only leaf pages,
// because free pages may still contain older terms.
func inCurrentTerm(t *testing.T, _ *local.Server, b []byte) int {
	t.Helper()
	key := []byte("CurrentTerm")
	for _, p := range pages(t, b, "leaf") {
		if i := bytes.Index(b[p[0]:p[1]], key); i >= 0 {
			return p[0] + i + len(key) + 12 // The value is a version, a checksum and an 8-byte term.
		}
	}
	t.Fatal("no leaf page contains the current term")
	return 0
}

// inFreePage locates a byte in a free page, which bbolt overwrites before it reads it.
func inFreePage(t *testing.T, _ *local.Server, b []byte) int {
	t.Helper()
	all := pages(t, b, "free")
	require.NotEmpty(t, all)
	return (all[0][0] + all[0][1]) / 2
}

// pages returns the start and end offsets of the pages of the given kind in the bbolt file b.
func pages(t *testing.T, b []byte, kind string) (out [][2]int) {
	t.Helper()
	name := filepath.Join(t.TempDir(), "copy")
	require.NoError(t, os.WriteFile(name, b, 0o600))
	db, err := bbolt.Open(name, 0o600, nil)
	require.NoError(t, err)
	defer db.Close()
	size := db.Info().PageSize
	require.NoError(t, db.Update(func(tx *bbolt.Tx) error {
		for i := 0; ; i++ {
			p, err := tx.Page(i)
			if p == nil || err != nil {
				return err
			}
			if p.Type == kind && (i+1)*size <= len(b) {
				out = append(out, [2]int{i * size, (i + 1) * size})
			}
		}
	}))
	return out
}

// inFirstSeries locates the first series of an index, which follows the symbols at a multiple of 16
// bytes. Only the scrub finds corruption in a part that no query reads.
func inFirstSeries(_ *testing.T, _ *local.Server, b []byte) int {
	const header, length, checksum = 5, 4, 4
	symbolsEnd := header + length + int(binary.BigEndian.Uint32(b[header:])) + checksum
	return (symbolsEnd+15)/16*16 + 2
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/usersnapshot"
	"github.com/deucaliondb/deucalion/storage"
)

// addSeeds adds the golden files whose names start with prefix to the corpus, after passing each
// through cut.
func addSeeds(f *testing.F, prefix string, cut func([]byte) []byte) {
	f.Helper()
	files, err := os.ReadDir(goldenDir)
	require.NoError(f, err)
	for _, x := range files {
		if n := strings.TrimSuffix(x.Name(), ".hex"); strings.HasPrefix(n, prefix) && !strings.HasPrefix(n, "state") {
			f.Add(cut(readGolden(f, n)))
		}
	}
}

// FuzzAppend checks that decoding an append payload never panics, and that a decoded payload
// survives a round trip.
func FuzzAppend(f *testing.F) {
	addSeeds(f, "append", payloadOf)
	for _, p := range malformedAppends() {
		f.Add(p)
	}
	var e, again entry.Append
	f.Fuzz(func(t *testing.T, p []byte) {
		err := e.Decode(p)
		require.Equal(t, err, again.Check(p), "Check must agree with Decode")
		if err != nil {
			require.ErrorIs(t, err, entry.ErrFormat)
			return
		}
		_, q, err := entry.Open(e.Encode())
		require.NoError(t, err)
		require.NoError(t, again.Decode(q))
		require.Equal(t, entryText(&e), entryText(&again))
	})
}

// FuzzEntry applies an arbitrary entry with a valid checksum after some valid entries. The state
// machine must not panic, must stop if and only if Check rejects the entry, and must be able to
// read back the samples that it accepted.
func FuzzEntry(f *testing.F) {
	addSeeds(f, "", func(b []byte) []byte { return b[:len(b)-entryTail] })
	for _, p := range malformedAppends() {
		f.Add(append([]byte{entryVersion, byte(entry.KindAppend)}, p...))
	}
	good := [][]byte{readGolden(f, "settings"), readGolden(f, "append-fresh")}
	f.Fuzz(func(t *testing.T, body []byte) {
		if len(body) > 1 && (entry.Kind(body[1]) == entry.KindUserSnapshot || entry.Kind(body[1]) == entry.KindDigest) {
			return // Covered by FuzzSnapshot and FuzzDigest, which need no state.
		}
		m, err := Open(Options{Dir: t.TempDir(), Storage: storage.Options{Manual: true}}, "")
		require.NoError(t, err)
		defer m.Close()
		m.SetImportFiles(noFiles{})
		sealed := seal(append([]byte(nil), body...))
		checkErr := m.Check(sealed)
		for i, e := range append(good, sealed, readGolden(t, "append"), entry.EncodeNoop()) {
			r := m.Apply(uint64(i+1), 1, e)
			m.Publish(uint64(i+1), 1)
			require.Equal(t, m.Err() != nil, r.Err != "", "%s: %v", r.Err, m.Err())
		}
		// A valid import fails too, because its files are missing.
		if checkErr != nil || entry.Kind(body[1]) != entry.KindImport {
			require.Equal(t, checkErr != nil, m.Err() != nil, "check: %v, apply: %v", checkErr, m.Err())
		}
		dump(t, m)
	})
}

// fuzzKind fuzzes the decoder of an entry kind. Every payload that decodes must pass check and
// survive a round trip.
func fuzzKind[T any](f *testing.F, k entry.Kind, encode func(T) []byte, check func(*testing.T, T)) {
	f.Helper()
	f.Fuzz(func(t *testing.T, p []byte) {
		x, err := decode[T](k, p)
		if err != nil {
			require.ErrorIs(t, err, entry.ErrFormat)
			return
		}
		check(t, x)
		again, err := decode[T](k, payloadOf(encode(x)))
		require.NoError(t, err)
		require.Equal(t, x, again)
	})
}

// FuzzSnapshot decodes user snapshot entries and checks that a valid name is safe as a file name.
func FuzzSnapshot(f *testing.F) {
	addSeeds(f, "snapshot", payloadOf)
	// A string of 2^64-1 bytes.
	f.Add([]byte{0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x01})
	fuzzKind(f, entry.KindUserSnapshot, entry.EncodeUserSnapshot, func(t *testing.T, s entry.UserSnapshot) {
		if usersnapshot.ValidName(s.Name) {
			require.NotContains(t, s.Name, "/")
			require.NotContains(t, []string{".", "..", ""}, s.Name)
		}
	})
}

func FuzzDelete(f *testing.F) {
	addSeeds(f, "delete", payloadOf)
	// A string of 2^64-1 bytes.
	f.Add([]byte{0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x01})
	f.Fuzz(func(t *testing.T, p []byte) {
		d, err := decode[entry.Delete](entry.KindDelete, p)
		if err != nil {
			require.ErrorIs(t, err, entry.ErrFormat)
			return
		}
		again, err := decode[entry.Delete](entry.KindDelete, payloadOf(entry.EncodeDelete(d)))
		require.NoError(t, err)
		require.Equal(t, selectorText(d), selectorText(again))
		d.Selectors, again.Selectors = nil, nil
		require.Equal(t, d, again)
	})
}

func FuzzResult(f *testing.F) {
	addSeeds(f, "result", func(b []byte) []byte { return b })
	f.Add([]byte{resultVersion, 0, 0, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x01})
	f.Fuzz(func(t *testing.T, b []byte) {
		var r, again Result
		if r.UnmarshalBinary(b) != nil {
			return
		}
		c, err := r.MarshalBinary()
		require.NoError(t, err)
		require.NoError(t, again.UnmarshalBinary(c))
		require.Equal(t, r, again)
	})
}

func FuzzDigest(f *testing.F) {
	addSeeds(f, "digest", payloadOf)
	f.Add([]byte{0, 0, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x01}) // 2^64-1 ranges.
	fuzzKind(f, entry.KindDigest, entry.EncodeDigest, func(t *testing.T, d entry.Digest) {
		require.LessOrEqual(t, len(d.Ranges), entry.MaxDigestRanges)
	})
}

func FuzzGuardedCutoff(f *testing.F) {
	addSeeds(f, "guarded-cutoff", payloadOf)
	fuzzKind(f, entry.KindGuardedCutoff, entry.EncodeGuardedCutoff, func(*testing.T, entry.GuardedCutoff) {})
}

func FuzzExpiry(f *testing.F) { fuzzPolicy(f, "expiry", entry.KindExpiry, entry.EncodeExpiry) }

func FuzzRetention(f *testing.F) {
	fuzzPolicy(f, "retention", entry.KindRetention, entry.EncodeRetention)
}

func FuzzGracePeriod(f *testing.F) {
	fuzzPolicy(f, "grace-period", entry.KindGracePeriod, entry.EncodeGracePeriod)
}

func fuzzPolicy[T any](f *testing.F, seeds string, kind entry.Kind, encode func(T) []byte) {
	addSeeds(f, seeds, payloadOf)
	f.Fuzz(func(t *testing.T, p []byte) {
		x, err := decode[T](kind, p)
		if err != nil {
			require.ErrorIs(t, err, entry.ErrFormat)
			return
		}
		// Compiled regular expressions cannot be compared, so compare the encodings.
		encoded := encode(x)
		again, err := decode[T](kind, payloadOf(encoded))
		require.NoError(t, err)
		require.Equal(t, encoded, encode(again))
	})
}

func FuzzForget(f *testing.F) {
	addSeeds(f, "forget", payloadOf)
	fuzzKind(f, entry.KindForget, entry.EncodeForget, func(*testing.T, entry.Forget) {})
}

func FuzzShipped(f *testing.F) {
	addSeeds(f, "shipped", payloadOf)
	f.Add([]byte{0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x01})    // 2^64-1 names.
	f.Add([]byte{0, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x01}) // 2^64-1 positions.
	fuzzKind(f, entry.KindShipped, entry.EncodeShipped, func(t *testing.T, s entry.Shipped) {
		require.LessOrEqual(t, len(s.Positions), entry.MaxRemotes)
		require.LessOrEqual(t, len(s.Forget), entry.MaxRemotes)
	})
}

// FuzzImport decodes import entries and checks that their file paths are safe to use on disk.
func FuzzImport(f *testing.F) {
	addSeeds(f, "import", payloadOf)
	huge := []byte{0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x01} // 2^64-1 blocks.
	f.Add(append(entry.AppendString(nil, "00000000000000aa"), huge...))
	fuzzKind(f, entry.KindImport, entry.EncodeImport, func(t *testing.T, x entry.Import) {
		for _, b := range x.Blocks {
			for _, n := range b.Files {
				require.True(t, filepath.IsLocal(filepath.Join(x.ID, b.ULID.String(), n.Path)))
				require.NotContains(t, n.Path, "..")
			}
		}
	})
}

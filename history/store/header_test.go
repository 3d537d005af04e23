// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package store

import (
	"bytes"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestCorruptHeaderFailsOneQuery(t *testing.T) {
	f, known, _ := fill(t, 1)
	s := openStore(t, f, t.TempDir(), 1<<30)
	query := func() ([]string, error) { return dump(s.Querier(known, 0, span, true), rand.New(rand.NewPCG(1, 2))) }
	want, err := query()
	require.NoError(t, err)
	for name, corrupt := range map[string]func(*os.File, []byte) error{
		"changed postings table": func(f *os.File, content []byte) error {
			_, err := f.WriteAt([]byte("?"), int64(bytes.LastIndex(content, []byte("part"))))
			return err
		},
		"unreadable pages": func(f *os.File, _ []byte) error { return f.Truncate(0) },
	} {
		header := filepath.Join(s.headers(), known.Blocks[0].ULID.String())
		content, err := os.ReadFile(header)
		require.NoError(t, err)
		file, err := os.OpenFile(header, os.O_WRONLY, 0)
		require.NoError(t, err)
		require.NoError(t, corrupt(file, content))
		require.NoError(t, file.Close())
		_, err = query()
		require.ErrorContains(t, err, "changed since it was verified", name)
		got, err := query()
		require.NoError(t, err, name)
		require.Equal(t, want, got, name)
	}
}

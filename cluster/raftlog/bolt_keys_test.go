// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package raftlog

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"testing"

	"github.com/stretchr/testify/require"
	"go.etcd.io/bbolt"
)

func TestBoltKeysOutOfOrder(t *testing.T) {
	path := filepath.Join(t.TempDir(), "log.db")
	db, err := bbolt.Open(path, 0o600, &bbolt.Options{PageSize: 1024, NoFreelistSync: true})
	require.NoError(t, err)
	// Keys of this length give a tree with several levels of branches.
	const keys = 60
	require.NoError(t, db.Update(func(tx *bbolt.Tx) error {
		b, err := tx.CreateBucket([]byte("logs"))
		for i := 0; i < keys && err == nil; i++ {
			err = b.Put(fmt.Appendf(nil, "key%02d%100s", i, ""), []byte("value"))
		}
		return err
	}))
	require.NoError(t, db.Close())
	require.NoError(t, checkBolt(path))

	good, err := os.ReadFile(path)
	require.NoError(t, err)
	// The first and the last key could change without leaving the order.
	places := regexp.MustCompile(`key(0[1-9]|[1-4]\d|5[0-8])`).FindAllIndex(good, -1)
	require.Greater(t, len(places), keys, "branch pages repeat some keys")
	for _, at := range places {
		for _, first := range []byte("az") {
			bad := bytes.Clone(good)
			bad[at[0]] = first
			require.NoError(t, os.WriteFile(path, bad, 0o600))
			require.ErrorContains(t, checkBolt(path), "out of order", "%s at %d", bad[at[0]:at[1]], at[0])
		}
	}
}

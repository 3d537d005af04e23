// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package buckettest

import (
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/test/framework/client"
)

const markFile = "deletion-mark.json"

// Block is a complete block in a bucket.
type Block struct {
	bucket.Meta
	Mark *bucket.DeletionMark // Nil if the block is not marked for deletion.
}

// Blocks returns the blocks of the bucket in dir by ULID. It may fail while a cluster writes.
func Blocks(dir string) (map[string]Block, error) {
	metas, err := filepath.Glob(filepath.Join(dir, "*", "meta.json"))
	if err != nil {
		return nil, err
	}
	all := map[string]Block{}
	for _, file := range metas {
		var b Block
		if b.Meta, err = readMeta(filepath.Dir(file)); err != nil {
			return nil, err
		}
		text, err := os.ReadFile(filepath.Join(filepath.Dir(file), markFile))
		if err == nil {
			err = json.Unmarshal(text, &b.Mark)
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}
		all[b.ULID.String()] = b
	}
	return all, nil
}

// Unmarked returns the distinct samples of the blocks that are not marked for deletion. Every
// series gets the given external labels, regardless of the labels of its block.
func Unmarked(ctx context.Context, dir string, external map[string]string) (client.Data, error) {
	blocks, err := Blocks(dir)
	if err != nil {
		return nil, err
	}
	data := client.Data{}
	for id, b := range blocks {
		if b.Mark != nil {
			continue
		}
		series, err := ReadBlock(ctx, filepath.Join(dir, id))
		if err != nil {
			return nil, err
		}
		Add(data, external, series...)
	}
	return data, nil
}

// DateMarks sets the time of all deletion marks, so that a test need not wait for the grace period.
// No cluster may be running on the bucket.
func DateMarks(t *testing.T, dir string, at time.Time) {
	t.Helper()
	blocks, err := Blocks(dir)
	require.NoError(t, err)
	for id, b := range blocks {
		if b.Mark != nil {
			b.Mark.DeletionTime = at.Unix()
			writeJSON(t, filepath.Join(dir, id, markFile), b.Mark)
		}
	}
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package snapshotstore

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/oklog/ulid/v2"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/snapshot"
	"github.com/deucaliondb/deucalion/internal/durable"
)

func TestRepairReusesNoLinkToTheCorruptFile(t *testing.T) {
	dir := t.TempDir()
	s := testStore(t, dir)
	staged := filepath.Join(s.dir, incomingName, "2-9-1", dataName)
	writeFiles(t, staged)
	blockDir := filepath.Join(staged, blocksName, testBlock.String())
	corrupt := filepath.Join(blockDir, "chunks", "000001")
	require.NoError(t, os.WriteFile(corrupt, make([]byte, len(testFiles["chunks/000001"])), 0o644))
	otherBlock := ulid.MustNew(1, nil)
	downloaded := func(id ulid.ULID) string {
		return filepath.Join(s.dir, incomingName, blocksName, id.String(), "chunks", "000001")
	}
	require.NoError(t, durable.Link(corrupt, downloaded(testBlock)))
	require.NoError(t, durable.Link(corrupt, downloaded(otherBlock)))
	earlier := filepath.Join(s.dir, "2-3-1"+durable.CorruptSuffix)
	require.NoError(t, os.Mkdir(earlier, 0o755))
	require.NoError(t, writeSuspects(filepath.Join(earlier, suspectsName), snapshot.Suspects{Blocks: []ulid.ULID{otherBlock}}))

	require.NoError(t, VerifyBlocks(dir, []ulid.ULID{testBlock}))
	_, err := Open(dir, discard)
	require.NoError(t, err)
	require.NoFileExists(t, corrupt)
	require.NoFileExists(t, downloaded(testBlock))
	require.Equal(t, []ulid.ULID{otherBlock, testBlock}, readSuspects(filepath.Join(earlier, suspectsName)).Blocks)
	require.FileExists(t, filepath.Join(blockDir, "meta.json"), "an intact file")
	require.FileExists(t, downloaded(otherBlock), "no suspect")
}

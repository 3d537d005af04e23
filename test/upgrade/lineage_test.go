// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package upgrade_test

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/internal/util/durable"
	"github.com/deucaliondb/deucalion/test/framework/buckettest"
	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/harness"
)

// lineageRelease is a site recorded at log format level 15. After a backup, an adopted block was
// rewritten in parts, and a delete emptied the last part. A foreign block has other values for the
// same samples. It is older than the parts, so it only loses because of their lineage.
const lineageRelease = "testdata/v0.4-level15/lineage"

// TestMakeLineage records lineageRelease with this tree's binary. TMPDIR must be on a file system
// that nothing else writes to.
func TestMakeLineage(t *testing.T) {
	if os.Getenv(fixtureEnv) == "" {
		t.Skip("needs DEUCALION_FIXTURE")
	}
	const (
		labelBytes = 8 << 20
		indexBytes = 2 * labelBytes
		// The next log segment, the cached index, and space for a part but not for the whole block.
		headroom = 64<<20 + indexBytes + indexBytes/2
	)
	s := newSite(t)
	orders, bulk := sparse(0, day, "orders"), sparse(0, 1, "bulk")
	bulk[0].Labels = client.Labels("__name__", "bulk", "padding", strings.Repeat("x", labelBytes))
	buckettest.Add(s.Data, eu1, orders...)
	block := buckettest.Sidecar{Labels: eu1, From: base, To: base + 2*day, Series: slices.Concat(orders, bulk, sparse(day, day+1, "secret"))}
	original := block.Upload(t, s.bucket)
	block.Series = sparse(0, day, "orders")
	for i := range block.Series[0].Samples {
		block.Series[0].Samples[i].Value = -1
	}
	s.Blocks["original"], s.Blocks["rival"] = []string{original}, []string{block.Upload(t, s.bucket)}
	s.restart("", s.bucketFlag())
	buckettest.AwaitListed(t, s.node, map[string]string{original: "foreign +ok"})
	runCommand(t, "bucket", "adopt", "--yes", "--block="+original, "--url=http://"+s.node.Addr)
	s.write(3*day, 3*day+1, "orders")
	runCommand(t, "backup", "--to="+s.bucket, "--url=http://"+s.node.Addr)

	free, _, err := durable.DiskSpace(s.dir)
	require.NoError(t, err)
	s.restart("", s.bucketFlag(), fmt.Sprintf("--storage.min-free=%dB", free-headroom))
	s.delete("bulk")
	buckettest.AwaitListed(t, s.node, map[string]string{original: "adopted +superseded, removal after .*"})
	s.restart("", s.bucketFlag())
	s.delete("secret")
	s.awaitBlocks("the mark of the last part", func(_ string, b buckettest.Block) bool { return b.MinTime != base+day || b.Mark != nil })

	blocks, err := buckettest.Blocks(s.bucket)
	require.NoError(t, err)
	for _, id := range slices.Sorted(maps.Keys(blocks)) {
		b := blocks[id]
		if o := b.Origin(); o != nil && o.Lineage.PartOf.String() == original {
			s.Blocks["parts"] = append(s.Blocks["parts"], id)
		}
	}
	require.Len(t, s.Blocks["parts"], 3)
	require.Empty(t, client.Diff(s.Data, readAll(t, s.node), 10))
	s.save(lineageRelease)
}

// TestLineage breaks a part. Only the lineage in the catalog then names the original from which
// the node can write that part again.
func TestLineage(t *testing.T) {
	s := openSite(t, lineageRelease)
	buckettest.DateMarks(t, s.bucket, time.Now()) // The grace period must not be over yet.
	s.restart("", s.bucketFlag())
	require.Empty(t, client.Diff(s.Data, harness.ReadAll(t, s.node), 10))

	s.stop()
	require.NoError(t, os.Remove(filepath.Join(s.bucket, s.Blocks["parts"][0], "index")))
	s.restart("", s.bucketFlag())
	buckettest.AwaitListed(t, s.node, map[string]string{s.Blocks["parts"][0]: "adopted +superseded.*"})
	require.Empty(t, client.Diff(s.Data, harness.ReadAll(t, s.node), 10))
}

// TestLineageInARestore restores the backup once the marked blocks are deleted.
func TestLineageInARestore(t *testing.T) {
	s := openSite(t, lineageRelease)
	require.NoError(t, os.RemoveAll(filepath.Join(s.bucket, s.Blocks["original"][0])))
	for _, name := range []string{"meta.json", "index", "chunks"} {
		require.NoError(t, os.RemoveAll(filepath.Join(s.bucket, s.Blocks["parts"][2], name)))
	}
	s.dir = t.TempDir()
	s.restart("")
	runCommand(t, "restore", "--from="+s.bucket, "--url=http://"+s.node.Addr)
	require.Empty(t, client.Diff(s.Data, harness.ReadAll(t, s.node), 10))
}

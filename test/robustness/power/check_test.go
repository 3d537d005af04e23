// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package power_test

import (
	"context"
	"errors"
	"hash/crc32"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/harness"
)

var (
	corruptionReport  = regexp.MustCompile(`level=.*(corrupt|damaged|checksum (mismatch|verification)|(invalid|wrong) checksum|diverged)`)
	corruptionMetrics = []string{"deucalion_storage_damaged", "deucalion_cluster_heals_total", "deucalion_ship_missing_blocks"}
)

// check verifies that all nodes have all acknowledged data, and that nothing was found corrupt. The
// latter matters because a node would repair itself from a peer that was merely luckier.
func (r *rack) check() {
	for i, n := range r.Nodes {
		var data client.Data
		r.await("the data of "+n.Name, func(ctx context.Context) (err error) {
			data, err = r.clients[i].At(client.Linearizable).ReadAll(ctx)
			return err
		})
		r.model.checkAndRemove(n.Name, data)
		require.Empty(r.t, r.ledger.Check(data, 10), "data of %s", n.Name)
	}
	require.Empty(r.t, r.ledger.Faults(), "write failures other than 503 or a broken connection")
	require.Empty(r.t, r.ledger.CheckExtras(harness.Same(r.t, r.Cluster)))
	require.NoError(r.t, command(os.Getenv("DEUCALION_BIN"), "bucket", "verify", "--url="+r.Nodes[0].Addr))
	for _, n := range r.Nodes {
		harness.InspectLog(r.t, n.Name, n.Log)
		log, err := os.ReadFile(n.Log)
		require.NoError(r.t, err)
		for line := range strings.Lines(string(log)) {
			require.False(r.t, corruptionReport.MatchString(strings.ToLower(line)), "%s reports corruption: %s", n.Name, line)
		}
		metrics := harness.Metrics(r.t, n)
		for _, name := range corruptionMetrics {
			require.Zero(r.t, metrics.Sum(name), "%s of %s", name, n.Name)
		}
		require.NoError(r.t, filepath.WalkDir(n.Dir, func(path string, _ fs.DirEntry, err error) error {
			require.NotContains(r.t, path, durable.CorruptSuffix)
			if errors.Is(err, fs.ErrNotExist) { // The node is running.
				return nil
			}
			return err
		}))
	}
}

// checksums returns the checksums of all files below dir, of which there must be at least one.
func checksums(t *testing.T, dir string) map[string]uint32 {
	sums := map[string]uint32{}
	require.NoError(t, filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		content, err := os.ReadFile(path)
		sums[strings.TrimPrefix(path, dir)] = crc32.ChecksumIEEE(content)
		return err
	}))
	require.NotEmpty(t, sums, "files in %s", dir)
	return sums
}

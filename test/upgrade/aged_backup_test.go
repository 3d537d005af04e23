// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package upgrade_test

import (
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/harness"
)

// The backups that 0.6.0 took of a tiny server after three years. The first two have more blocks
// than a node accepts in one request. The third lies in the server's bucket, and refers to the
// blocks there.
const (
	agedPlain  = "testdata/v0.6/aged-plain"
	agedPolicy = "testdata/v0.6/aged-policy"
	agedBucket = "testdata/v0.6/aged-bucket"
)

// TestAgedBackupOfEarlierVersion verifies each of those backups, restores it into an empty cluster,
// and compares every sample.
func TestAgedBackupOfEarlierVersion(t *testing.T) {
	t.Parallel()
	for _, release := range []string{agedPlain, agedPolicy, agedBucket} {
		t.Run(filepath.Base(release), func(t *testing.T) {
			from := t.TempDir()
			unpack(t, release, from)
			require.Contains(t, runCommand(t, "backup", "verify", "--from="+from), "is good")
			s := newSite(t)
			if release == agedBucket {
				s.retention = "15d"
				s.restart("", s.bucketFlag())
			} else {
				s.restart("")
			}
			runCommand(t, "restore", "--from="+from, "--url=http://"+s.node.Addr)
			require.Empty(t, client.Diff(recorded(t, release).Data, harness.ReadAll(t, s.node), 10))
		})
	}
}

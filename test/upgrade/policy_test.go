// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package upgrade_test

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/buckettest"
	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/harness"
)

// policyRelease is a site recorded at log format level 12. Its snapshot has a retention policy, the
// deletes of an earlier one, stamped blocks in the catalog, and a stored rule group. Its Raft log has
// later cutoffs.
const policyRelease = "testdata/v0.1-level12/policy"

const recordedPolicy = `rules: [{match: 'debug{keep="yes"}', retention: forever}, {match: debug, retention: 2d}]`

func policyFlag(t *testing.T, text string) string {
	file := filepath.Join(t.TempDir(), "retention.yml")
	require.NoError(t, os.WriteFile(file, []byte(text), 0o666))
	return "--storage.retention.policy-file=" + file
}

// graceRelease is a site recorded at log format level 14, with one mistaken policy in its snapshot
// and another in its Raft log. Its data includes the samples that they hide.
const graceRelease = "testdata/v0.1-level14/grace"

// TestGracePeriod reverts a policy that was stored at log format level 14.
func TestGracePeriod(t *testing.T) {
	t.Parallel()
	s := openSite(t, graceRelease)
	s.restart("", s.bucketFlag(), policyFlag(t, "rules: []"))
	buckettest.AwaitSamples(t, "the hidden samples", s.Data, s.node.Client().ReadAll)
}

// undoRelease is a site recorded at log format level 15, with one shortened retention time in its
// snapshot and another in its Raft log. Its data includes the samples that they hide.
const undoRelease = "testdata/v0.4-level15/undo"

// TestUndoWindow reverts a retention time that was stored at log format level 15.
func TestUndoWindow(t *testing.T) {
	t.Parallel()
	s := openSite(t, undoRelease)
	s.restart("")
	buckettest.AwaitSamples(t, "the hidden samples", s.Data, s.node.Client().ReadAll)
}

// TestPolicy starts this version on a retention policy and a rule group that were stored at log
// format level 12.
func TestPolicy(t *testing.T) {
	t.Parallel()
	s := openSite(t, policyRelease)
	s.restart("", s.bucketFlag(), policyFlag(t, recordedPolicy), "--web.enable-rules-api")
	require.Empty(t, client.Diff(s.Data, harness.ReadAll(t, s.node), 10))
	url := "--url=http://" + s.node.Addr
	shown := runCommand(t, "retention", "show", url)
	require.Regexp(t, `2d +2026-01-04T12:00:00Z +{__name__="debug"}`, shown)
	require.NotContains(t, shown, "warning", "the same file has another hash")
	require.Regexp(t, `team/a.*größe`, runCommand(t, "rules", "list", url))
	runCommand(t, "bucket", "verify", url)

	s.restart("", s.bucketFlag(), policyFlag(t, "rules: []"))
	harness.Await(t, deadline, "the removal of the policy", func(context.Context) error {
		if !strings.Contains(runCommand(t, "retention", "show", "--url=http://"+s.node.Addr), "in effect: none") {
			return errNotYet
		}
		return nil
	})
	require.Empty(t, client.Diff(s.Data, harness.ReadAll(t, s.node), 10), "expired samples have come back")
}

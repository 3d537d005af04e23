// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package writers

import (
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"
)

// TestLoadReleasedFile reads the file that an island of 0.7.0 has written. TestOutage in test/upgrade
// merges the same recording, but would not notice a lost writer, because no other node has scraped.
func TestLoadReleasedFile(t *testing.T) {
	const archive, file = "../../../test/upgrade/testdata/v0.7/outage.tar.gz", "./n3/island/writers"
	dir := t.TempDir()
	out, err := exec.CommandContext(t.Context(), "tar", "-xzf", archive, "-C", dir, file).CombinedOutput()
	require.NoError(t, err, "%s", out)
	var log Log
	require.NoError(t, log.Load(filepath.Join(dir, file)))

	var jobs []string
	for i, w := range log.all() {
		jobs = append(jobs, w.Job)
		require.True(t, w.isTarget())
		require.EqualValues(t, 1000, w.Interval)
		require.Positive(t, w.Phase)
		id := firstWriter + ID(i)
		require.Equal(t, id, log.Current(w.Up), w.Job)
		if w.Job == "j" { // Its target exposes timestamps.
			id = ownTimestamps
		}
		answer := labels.NewBuilder(w.Up).Set("__name__", "answer").Labels()
		require.Equal(t, id, log.Current(answer), w.Job)
	}
	require.ElementsMatch(t, []string{"j", "ordinary"}, jobs)
}

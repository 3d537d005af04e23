// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package upgrade_test

import (
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework"
)

// recordings maps the commit of each release to its directory in testdata.
var recordings = map[string]string{
	"febe96c":  "v0.1",
	"4d36677":  "4d36677",
	"f953d4e4": "f953d4e4",
	"4f8a2e55": "v0.4",
	"92089f36": "v0.5",
	"42de8e7b": "v0.6",
	"8f17147d": "v0.7",
	"2cfaef28": "v0.8",
	"49b1ecc3": "v0.9",
}

// openedBy maps a pattern of archives to the test that opens them, and compares all of their
// samples.
var openedBy = map[string]func(*testing.T){
	"testdata/*":             TestUpgrade,
	"testdata/*/bucket":      TestBucket,
	"testdata/*/definitions": TestRecordedDefinitions,
	"testdata/*/elections":   TestElections,
	"testdata/*/inheritance": TestRecordedInheritance,
	"testdata/*/migration":   TestRecordedMigration,
	"testdata/*/outage":      TestOutage,
	"testdata/*/replay":      TestReplay,
	agedBucket:               TestAgedBackupOfEarlierVersion,
	agedPlain:                TestAgedBackupOfEarlierVersion,
	agedPolicy:               TestAgedBackupOfEarlierVersion,
	catalogRelease:           TestCatalog,
	expiredMigrationRelease:  TestRecordedExpiredMigration,
	graceRelease:             TestGracePeriod,
	histogramsRelease:        TestRecordedHistograms,
	historyRelease:           TestRecordedHistory,
	incompleteRelease:        TestRecordedIncompleteBackup,
	jobsRelease:              TestRecordedJobs,
	laggingRelease:           TestRecordedLaggingNodes,
	lineageRelease:           TestLineage,
	marksRelease:             TestWrongMarks,
	policyRelease:            TestPolicy,
	pushedRelease:            TestPushedSeries,
	receiverReleases + "*":   TestRecordedReceiver,
	removalsRelease:          TestRemovals,
	requirementsRelease:      TestRecordedRequirements,
	undoRelease:              TestUndoWindow,
	unfinishedRelease:        TestRecordedUnfinishedBackup,

	// These have no samples.
	"testdata/*/config": TestRecordedConfig,
	"testdata/*/init":   TestRecordedInit,
	membersRelease:      TestScrapeMembers,
	scheduleRelease:     TestRecordedSchedule,
}

// TestEveryReleaseIsRecorded requires a data directory, a bucket with a backup, the store of an
// island and a log to replay from each release.
func TestEveryReleaseIsRecorded(t *testing.T) {
	require.ElementsMatch(t, framework.Releases, slices.Collect(maps.Keys(recordings)))
	for _, name := range recordings {
		dir := filepath.Join("testdata", name)
		assert.FileExists(t, filepath.Join(dir, "bucket.tar.gz"))
		assert.FileExists(t, filepath.Join(dir, "outage.tar.gz"))
		assert.FileExists(t, filepath.Join(dir, "replay.tar.gz"))
		if name == "4d36677" { // This data directory is named after its log format level.
			dir = "testdata/v0.1-level8"
		}
		assert.FileExists(t, dir+".tar.gz")
	}
}

// TestEveryArchiveIsOpened fails for a recording that no test opens.
func TestEveryArchiveIsOpened(t *testing.T) {
	var opened, all []string
	for pattern := range openedBy {
		matches, err := filepath.Glob(pattern + ".tar.gz")
		require.NoError(t, err)
		assert.NotEmpty(t, matches, pattern)
		opened = append(opened, matches...)
	}
	require.NoError(t, filepath.WalkDir("testdata", func(path string, _ os.DirEntry, err error) error {
		if strings.HasSuffix(path, ".tar.gz") {
			all = append(all, path)
		}
		return err
	}))
	for _, archive := range all {
		assert.True(t, slices.Contains(opened, archive), "no test opens %s; write one, and add it to openedBy", archive)
	}
}

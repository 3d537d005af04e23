// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package quarantine

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/internal/fileutil"
)

// open simulates the start of a process. Unless the test closes the file, the next call of open
// sees a crash.
func open(t *testing.T, name string) (*InflightFile, *protocol.InflightCrash) {
	t.Helper()
	f, last := OpenInflight(name, func(err error) { t.Error(err) })
	t.Cleanup(func() { _ = f.Close() })
	return f, last
}

func TestOpenReportsWorkInFlightAtCrash(t *testing.T) {
	name := filepath.Join(t.TempDir(), "work.active")
	f, last := open(t, name)
	require.Nil(t, last, "there was no previous process")
	long := "sum(" + strings.Repeat("ü", 1000) + ")"
	f.Begin(InflightID("query", long), "query", long, true)
	done := f.Begin(InflightID("query", "up"), "query", "up", true)
	f.Begin(InflightID("scrape", "http://a/metrics"), "scrape", "http://a/metrics", false)
	f.End(done)
	f.Beat(90, 100)

	f, last = open(t, name) // The file was not closed, as if the process had been killed.
	require.NotNil(t, last)
	require.Equal(t, []int64{90, 100}, []int64{last.UsedBytes, last.LimitBytes})
	require.Len(t, last.Doing, 2)
	query, scrape := last.Doing[0], last.Doing[1]
	require.Equal(t, InflightID("query", long), query.ID, "the ID must cover the untruncated text")
	require.True(t, query.First)
	require.True(t, strings.HasPrefix(long, query.Name) && len(query.Name) > 400, query.Name)
	require.Equal(t, "http://a/metrics", scrape.Name)
	require.False(t, scrape.First)

	require.NoError(t, f.Close())
	f.End(f.Begin(1, "query", "late", true)) // Calls after Close must not touch the unmapped file.
	_, last = open(t, name)
	require.Nil(t, last, "a clean exit is not a crash")
}

func TestMalformedFileIsIgnored(t *testing.T) {
	name := filepath.Join(t.TempDir(), "work.active")
	for _, content := range []string{"", "x", magic, magic + strings.Repeat("\xff", headerSize+slots*slotSize-len(magic))} {
		require.NoError(t, os.WriteFile(name, []byte(content), 0o666))
		_, last := open(t, name)
		if last != nil {
			require.Empty(t, last.Doing)
		}
	}
}

func TestMoreWorkThanSlots(t *testing.T) {
	f, _ := open(t, filepath.Join(t.TempDir(), "work.active"))
	for range slots {
		require.NotZero(t, f.Begin(1, "query", "up", false))
	}
	require.Zero(t, f.Begin(1, "query", "up", false))
	f.End(0)
	f.End(headerSize)
	require.NotZero(t, f.Begin(1, "query", "up", false))
}

// A write beyond the end of a mapped file raises SIGBUS, as on a full copy-on-write file system.
func TestRecordingResumesAfterFault(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		name := filepath.Join(t.TempDir(), "work.active")
		var failure error
		f, _ := OpenInflight(name, func(err error) { failure = err })
		for _, write := range []func(){
			func() { f.Beat(1, 2) },
			func() { f.End(f.Begin(1, "query", "up", true)) },
			func() { require.NoError(t, f.Close()) },
		} {
			time.Sleep(remapInterval)
			f.Beat(1, 2)
			slot := f.Begin(2, "query", "running", true)
			recorded, err := read(name)
			require.NoError(t, err)
			require.Equal(t, f.Run(), recorded.Run)
			require.Len(t, recorded.Doing, 1)

			failure = nil
			require.NoError(t, os.Truncate(name, 0))
			write()
			f.End(slot)
			require.ErrorIs(t, failure, fileutil.ErrWriteFault)
			require.NoFileExists(t, name, "outdated contents would look like a crash")
		}
	})
}

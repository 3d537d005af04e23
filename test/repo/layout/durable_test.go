// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package layout_test

import (
	"path"
	"path/filepath"
	"regexp"
	"testing"

	"github.com/stretchr/testify/require"
)

var (
	// rawWrite matches the functions that create, rename or link a file.
	rawWrite = regexp.MustCompile(`^(os|ioutil|syscall|unix|fileutil)\.` +
		`(Create?|CreateTemp|TempFile|OpenFile|OpenRoot|WriteFile|CopyFS|CopyDirs|Rename(at2?)?|Replace|(Syml|L)ink(at)?)$`)
	mayWriteRaw = regexp.MustCompile(`^(test|cmd/deucalion-bench|internal/durable)/|_test\.go$`)
)

// disposableWriters lists the functions that bypass package durable, each with the reason why its
// files need not survive a power failure.
var disposableWriters = map[string]string{
	"cluster/imports.unpackFile":             "an upload is rewritten before it is imported",
	"cluster/raftlog.deallocateFreePages":    "frees only unused pages",
	"cluster/raftlog.openEndMarker":          "an old or missing marker is valid; lowering it syncs",
	"cluster/raftlog.zeroFreePages":          "overwrites unused pages, and syncs them",
	"cluster/recovery.openWithNewMeta":       "temporary view of a block",
	"cluster/recovery.restoreParts":          "temporary view of a snapshot",
	"history/bucket/provider.handOver":       "changes only the owner, before the upload is synced",
	"cmd/deucalion/ctl.save":                 "a backfill without its checkpoint only repeats work",
	"cmd/deucalion/ctl.openSeekable":         "temporary copy of a pipe",
	"history/migrate.mirror":                 "temporary view of Prometheus's files",
	"history/client.unpack":                  "temporary copy of a block",
	"history/store.writeHeader":              "cache with checksums",
	"history/store.openCache":                "cache with checksums",
	"cluster/config.link":                    "a temporary link, which is renamed durably",
	"cluster/config.writeFiles":              "files that are only checked, or are synced before they are linked",
	"storage/blocks.createPosition":          "a hint in the directory of a live block",
	"cluster/quarantine.create":              "describes a crash of the process, not of the machine",
	"internal/fileutil.load":                 "a command without its journal only repeats work",
	"monitor/appender/writers.writeAt":       "Log.Save syncs what it appends, and readers ignore a torn end",
	"monitor/island/localdb.writeLastDelete": "an empty file whose directory the store syncs with its samples",
	"server.growBallast":                     "only occupies space",
	"server.lockDataDir":                     "the process ID only feeds a metric",
}

func TestFilesAreWrittenDurably(t *testing.T) {
	found := map[string]bool{}
	for _, p := range packages(t) {
		for _, name := range p.files() {
			if mayWriteRaw.MatchString(path.Join(p.path(), filepath.Base(name))) {
				continue
			}
			for _, u := range uses(t, name, rawWrite) {
				function := p.path() + "." + u.function
				found[function] = true
				if disposableWriters[function] == "" {
					t.Errorf("%s uses %s: use package durable, or add it to disposableWriters", function, u.name)
				}
			}
		}
	}
	for function := range disposableWriters {
		require.True(t, found[function], "%s no longer writes files: remove it from disposableWriters", function)
	}
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ctl

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster/imports"
	"github.com/deucaliondb/deucalion/fsm/snapshot"
	"github.com/deucaliondb/deucalion/history/backup"
	"github.com/deucaliondb/deucalion/history/client"
)

// fakeBlocks writes the meta.json of blocks, each given as "NAME MINTIME MAXTIME [REPLICA]".
func fakeBlocks(t *testing.T, specs ...string) (dirs []string) {
	for _, spec := range specs {
		fields := append(strings.Fields(spec), "")
		dir := filepath.Join(t.TempDir(), fields[0])
		text := fmt.Sprintf(`{"minTime":%s,"maxTime":%s,"thanos":{"labels":{"server":%q}}}`, fields[1], fields[2], fields[3])
		require.NoError(t, os.Mkdir(dir, 0o700))
		require.NoError(t, os.WriteFile(filepath.Join(dir, "meta.json"), []byte(text), 0o600))
		dirs = append(dirs, dir)
	}
	return dirs
}

func TestSplitImport(t *testing.T) {
	for want, specs := range map[string][]string{
		"a b | c d | e": {"a 0 1", "b 1 2", "c 2 3", "d 3 4", "e 4 5"},
		// The out-of-order samples in x are written later, and must not pass for a second replica.
		"a | b x | c":   {"a 0 2", "b 2 4", "c 4 6", "x 3 4"},
		"a0 a1 | b0 b1": {"b0 0 1 b", "a0 0 1 a", "b1 1 2 b", "a1 1 2 a"},
		// Earlier blocks win, also if more of them overlap than fit into a batch.
		"a b | c": {"a 2 9", "b 1 9", "c 0 9"},
	} {
		var got []string
		for _, some := range splitImport(readImportBlocks(fakeBlocks(t, specs...)), []string{"server"}, backup.BatchSize{Count: 2, Bytes: 1 << 20}) {
			got = append(got, "|")
			for _, b := range some {
				got = append(got, filepath.Base(b.dir))
			}
		}
		require.Equal(t, want, strings.Join(got[1:], " "))
	}
}

func TestImportSumsItsBatches(t *testing.T) {
	t.Setenv("XDG_CACHE_HOME", t.TempDir())
	defer func(before backup.BatchSize) { importLimit = before }(importLimit)
	importLimit.Count = 1
	reports := []imports.Report{
		{Expired: 1},
		{Index: 7, Blocks: []imports.Block{{MinTime: 1}}, Samples: 10, Deduplicated: 2},
		{Index: 8, Blocks: []imports.Block{{MinTime: 2}}, Samples: 20, Duplicates: 3},
	}
	var queries []string
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		switch {
		case r.Method == http.MethodGet:
			fmt.Fprint(w, `{"data":{"last_delete":0,"retention":{"undo_window_ns":0}}}`)
		case len(queries) == len(reports):
			http.Error(w, "corrupt block", http.StatusBadRequest)
		default:
			queries = append(queries, r.URL.RawQuery)
			_ = json.NewEncoder(w).Encode(map[string]any{"data": reports[len(queries)-1]})
		}
	}))
	defer node.Close()
	to, err := url.Parse(node.URL)
	require.NoError(t, err)
	set := importSet{dirs: fakeBlocks(t, "a 0 1", "b 1 2", "c 2 3")}
	total, err := set.send(t.Context(), client.Endpoint{URL: to}, imports.DedupAuto, io.Discard)
	require.NoError(t, err)
	require.Equal(t, &imports.Report{
		Index: 8, Blocks: []imports.Block{{MinTime: 1}, {MinTime: 2}}, Samples: 30, Expired: 1, Deduplicated: 2, Duplicates: 3,
	}, total)
	const first, next = "batch=true&second_replica=false", "batch=true&second_replica=true"
	require.Equal(t, []string{first, first, next}, queries)

	queries = queries[:1]
	_, err = set.send(t.Context(), client.Endpoint{URL: to}, imports.DedupAuto, io.Discard)
	require.ErrorContains(t, err, "2 of 3 batches are imported")
}

func TestImportResumesUnlessSamplesMayBeGone(t *testing.T) {
	defer func(before backup.BatchSize) { importLimit = before }(importLimit)
	importLimit.Count = 1
	for name, tc := range map[string]struct {
		change   func(*client.History)
		wantSent int
	}{
		"same cluster":     {func(*client.History) {}, 1},
		"new leader":       {func(h *client.History) { h.Terms = append(h.Terms, snapshot.Term{Term: 2, Index: 101}) }, 1},
		"other cluster":    {func(h *client.History) { h.ClusterID = "b" }, 3},
		"delete":           {func(h *client.History) { h.LastDelete = new(uint64(90)) }, 3},
		"longer retention": {func(h *client.History) { h.Retention.Longest *= 2 }, 3},
		"older disks":      {func(h *client.History) { h.Terms = append(h.Terms, snapshot.Term{Term: 2, Index: 50}) }, 3},
	} {
		t.Run(name, func(t *testing.T) {
			t.Setenv("XDG_CACHE_HOME", t.TempDir())
			target := client.History{
				ClusterID: "a", Index: 100, Terms: snapshot.Terms{{Term: 1, Index: 1}},
				LastDelete: new(uint64(0)), Retention: &client.Retention{Longest: time.Hour, UndoWindow: new(time.Hour)},
			}
			sent, limit := 0, 2
			node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				_, _ = io.Copy(io.Discard, r.Body)
				switch {
				case r.Method == http.MethodGet:
					_ = json.NewEncoder(w).Encode(map[string]any{"data": target})
				case sent == limit:
					http.Error(w, "interrupted", http.StatusBadRequest)
				default:
					sent++
					_ = json.NewEncoder(w).Encode(map[string]any{"data": imports.Report{Blocks: []imports.Block{{}}, Samples: 10}})
				}
			}))
			defer node.Close()
			to, err := url.Parse(node.URL)
			require.NoError(t, err)
			set := importSet{dirs: fakeBlocks(t, "a 0 1", "b 1 2", "c 2 3")}
			_, err = set.send(t.Context(), client.Endpoint{URL: to}, imports.DedupAuto, io.Discard)
			require.ErrorContains(t, err, "2 of 3 batches are imported")

			tc.change(&target)
			sent, limit = 0, -1
			total, err := set.send(t.Context(), client.Endpoint{URL: to}, imports.DedupAuto, io.Discard)
			require.NoError(t, err)
			require.Equal(t, tc.wantSent, sent)
			require.EqualValues(t, 30, total.Samples)

			sent = 0
			_, err = set.send(t.Context(), client.Endpoint{URL: to}, imports.DedupAuto, io.Discard)
			require.NoError(t, err)
			require.Equal(t, 3, sent, "a finished import leaves no checkpoint")
		})
	}
}

func TestImportFailsIfTheSizeLimitDropsItsSamples(t *testing.T) {
	blocks := []imports.Block{{MinTime: 10}, {MinTime: 20}}
	require.NoError(t, (&imports.Report{Blocks: blocks, Expired: 1}).CheckSizeLimit())
	require.NoError(t, (&imports.Report{Blocks: blocks, ExpectedCutoff: 10}).CheckSizeLimit())
	require.ErrorContains(t, (&imports.Report{Blocks: blocks, ExpectedCutoff: 11}).CheckSizeLimit(), "--storage.tsdb.retention.size")
	require.Error(t, (&imports.Report{Blocks: blocks, ExpectedCutoff: 10, Expired: 1}).CheckSizeLimit())
}

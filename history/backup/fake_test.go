// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"archive/tar"
	"cmp"
	"context"
	"encoding/json"
	"io"
	"log/slog"
	"math"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore"

	"github.com/deucaliondb/deucalion/cluster/imports"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/snapshot"
	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/history/client"
	"github.com/deucaliondb/deucalion/history/shipper"
	"github.com/deucaliondb/deucalion/monitor/rules/rulestore"
	"github.com/deucaliondb/deucalion/storage/blockfile"
	"github.com/deucaliondb/deucalion/storage/blocks"
	"github.com/deucaliondb/deucalion/storage/compaction"
)

var quiet = slog.New(slog.DiscardHandler)

func noProgress(int64) client.Progress { return func(int64) {} }

// fakeCluster serves the API calls of backup and restore. Each partition has one series, with
// samples at the timestamps 0 to samples-1 after its start.
type fakeCluster struct {
	t   *testing.T
	api client.Endpoint
	client.History
	partitions       []fakePartition
	content          []samples // If set, replaces the samples of the partitions.
	exports          int
	listedPartitions int
	imported         []string // Directories of the imported blocks.
	inBucket         []string // Directories of the blocks that are served, but not part of digests.
	dropImports      bool
	imports          int
	maxImports       int // Further imports fail, unless it is 0.

	retention, majorityRetention string
	bucketFault                  string // The state of all blocks in the bucket, unless they are intact.
	tempDir                      string
	report                       imports.Report

	intercept    func(http.ResponseWriter, *http.Request) (handled bool)
	beforeExport func(partition int)
	editDigest   func(*protocol.DigestReport)
}

type fakePartition struct {
	metric    string
	samples   int
	changedAt uint64
}

// newCluster returns a cluster with the external label cluster=name, or none if name is empty.
func newCluster(t *testing.T, id, name string, metrics ...string) *fakeCluster {
	c := &fakeCluster{t: t, tempDir: t.TempDir(), History: client.History{ClusterID: id, Index: 1, Terms: snapshot.Terms{{Index: 1, Term: 1}}}}
	if name != "" {
		c.Labels = map[string]string{"cluster": name}
	}
	for i, metric := range metrics {
		c.set(i, metric)
	}
	s := httptest.NewServer(c)
	t.Cleanup(s.Close)
	c.api.URL, _ = url.Parse(s.URL)
	return c
}

// set replaces or appends a partition.
func (c *fakeCluster) set(partition int, metric string) {
	c.Index++
	if partition == len(c.partitions) {
		c.partitions = append(c.partitions, fakePartition{})
	}
	c.partitions[partition] = fakePartition{metric, 10, c.Index}
}

// history returns c.History with defaults for the fields that a server always sends. Without an undo
// window, replacing a partition puts no hold on the previous backup.
func (c *fakeCluster) history() client.History {
	h := c.History
	retention := *cmp.Or(h.Retention, &client.Retention{Cutoff: math.MinInt64, Bucket: h.LongTerm != nil})
	retention.UndoWindow = cmp.Or(retention.UndoWindow, new(time.Duration))
	h.Retention, h.LastDelete = &retention, cmp.Or(h.LastDelete, new(uint64))
	return h
}

func (c *fakeCluster) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if c.intercept != nil && c.intercept(w, r) {
		return
	}
	var data any = map[string]any{}
	switch filepath.Base(r.URL.Path) {
	case "partitions":
		since, _ := strconv.ParseUint(r.FormValue("since"), 10, 64)
		h := c.history()
		h.Deletes = slices.DeleteFunc(slices.Clone(h.Deletes), func(m bucket.Mask) bool { return m.Index <= since })
		listed := c.partitions
		if r.FormValue("partitions") == "false" {
			listed = nil
		}
		c.listedPartitions += len(listed)
		for i, p := range listed {
			start := int64(i) * compaction.Partition
			h.Partitions = append(h.Partitions, client.Partition{
				Start: start, End: start + compaction.Partition, Changed: p.changedAt > since,
			})
		}
		data = h
	case "restore":
		var change rulestore.Change
		assert.NoError(c.t, json.NewDecoder(r.Body).Decode(&change))
		c.RuleGroups = append(c.RuleGroups, change.Set...)
	case "export":
		i := int(millis(r.FormValue("start")) / compaction.Partition)
		if c.exports++; c.beforeExport != nil {
			c.beforeExport(i)
		}
		if r.FormValue("long_term") == "true" {
			c.exportServed(w, r)
			return
		}
		if c.content != nil {
			assert.NoError(c.t, client.Pack(w, c.content[i].write(c.t, i)))
			return
		}
		assert.NoError(c.t, client.Pack(w, writeBlock(c.t, i, c.partitions[i].metric, c.partitions[i].samples)))
		return
	case "query_exemplars":
		data = []any{}
	case "blocks":
		listed, err := bucket.DecodeBlocks(c.LongTerm.Blocks)
		assert.NoError(c.t, err)
		var all shipper.Inventory
		for _, x := range listed {
			all.Blocks = append(all.Blocks, shipper.BlockInfo{ULID: x.ULID, Needed: true, State: cmp.Or(c.bucketFault, "ok")})
		}
		data = all
	case "verify":
		c.t.Error("a restore must not have the target read its whole bucket")
	case "runtimeinfo":
		data = map[string]string{"storageRetention": c.retention}
	case "cluster":
		if c.majorityRetention != "" {
			data = json.RawMessage(`{"nodes":[{"settings_differences":[{"setting":"storage.tsdb.retention.time","in_effect":"` + c.majorityRetention + `"}]}]}`)
		}
	case "import":
		if c.imports++; c.maxImports > 0 && c.imports > c.maxImports {
			_, _ = io.Copy(io.Discard, r.Body)
			http.Error(w, "no more imports", http.StatusInternalServerError)
			return
		}
		c.unpack(r.Body)
		data = c.report
	case "digest":
		data = c.digest(r)
	}
	assert.NoError(c.t, json.NewEncoder(w).Encode(map[string]any{"data": data}))
}

func (c *fakeCluster) exportServed(w http.ResponseWriter, r *http.Request) {
	m := tsdb.BlockMeta{MinTime: millis(r.FormValue("start")), MaxTime: millis(r.FormValue("end"))}
	var qs []storage.Querier
	for _, dir := range slices.Concat(c.inBucket, c.imported) {
		b, err := tsdb.OpenBlock(nil, dir, nil, nil)
		assert.NoError(c.t, err)
		defer b.Close()
		q, err := blockfile.NewQuerier(b, m.MinTime, m.MaxTime-1)
		assert.NoError(c.t, err)
		defer q.Close()
		qs = append(qs, q)
	}
	dir := filepath.Join(c.t.TempDir(), "block")
	m, err := blocks.Write(r.Context(), dir, m, func() storage.SeriesSet {
		return storage.NewMergeQuerier(qs, nil, storage.ChainedSeriesMerge).Select(r.Context(), true, nil, everySeries)
	})
	if r.Context().Err() != nil { // A backup that fails abandons its other exports.
		return
	}
	assert.NoError(c.t, err)
	if m.Stats.NumSamples == 0 {
		w.WriteHeader(http.StatusNoContent)
		return
	}
	assert.NoError(c.t, client.Pack(w, dir))
}

func (c *fakeCluster) unpack(body io.Reader) {
	root := c.t.TempDir()
	for in := tar.NewReader(body); ; {
		h, err := in.Next()
		if err != nil {
			return
		}
		text, err := io.ReadAll(in)
		assert.NoError(c.t, err)
		name := filepath.Join(root, h.Name)
		assert.NoError(c.t, os.MkdirAll(filepath.Dir(name), 0o777))
		assert.NoError(c.t, os.WriteFile(name, text, 0o666))
		if filepath.Base(name) == "meta.json" && !c.dropImports {
			c.imported = append(c.imported, filepath.Dir(name))
		}
	}
}

func (c *fakeCluster) digest(r *http.Request) *protocol.DigestReport {
	assert.NoError(c.t, r.ParseForm())
	assert.LessOrEqual(c.t, len(r.Form["start"]), 16, "a node refuses more ranges")
	result := &fsm.DigestResult{}
	for i, start := range r.Form["start"] {
		d, err := digestOf(r.Context(), c.imported, entry.TimeRange{Mint: millis(start), Maxt: millis(r.Form["end"][i])})
		assert.NoError(c.t, err)
		result.Ranges = append(result.Ranges, d)
	}
	out := &protocol.DigestReport{Nodes: []protocol.DigestNode{{ID: "n1", Result: result}}}
	if c.editDigest != nil {
		c.editDigest(out)
	}
	return out
}

// restored returns the sorted metric names of the imported blocks.
func (c *fakeCluster) restored() string {
	var names []string
	for _, dir := range c.imported {
		b, err := tsdb.OpenBlock(nil, dir, nil, nil)
		require.NoError(c.t, err)
		index, err := b.Index()
		require.NoError(c.t, err)
		values, err := index.LabelValues(c.t.Context(), "__name__", nil)
		require.NoError(c.t, err)
		names = append(names, strings.Clone(values[0]))
		require.NoError(c.t, index.Close())
		require.NoError(c.t, b.Close())
	}
	slices.Sort(names)
	return strings.Join(names, " ")
}

func takeBackup(ctx context.Context, to objstore.Bucket, node client.Endpoint, logger *slog.Logger) (*Backup, error) {
	return NewRepository(to, "", logger).Take(ctx, node)
}

func (c *fakeCluster) backUp(b objstore.Bucket) *Backup {
	c.t.Helper()
	made, err := NewRepository(b, "", quiet).Take(c.t.Context(), c.api)
	require.NoError(c.t, err)
	return made
}

// backUpAndPrune does the same as "deucalion backup --keep".
func (c *fakeCluster) backUpAndPrune(b objstore.Bucket, keep int) *Backup {
	c.t.Helper()
	made := c.backUp(b)
	_, err := NewRepository(b, "", quiet).Prune(c.t.Context(), made, keep)
	require.NoError(c.t, err)
	return made
}

func (c *fakeCluster) restore(b objstore.Bucket, r Restore) error {
	r.From, r.To, r.Logger, r.TempDir = b, c.api, quiet, c.tempDir
	if r.Progress == nil {
		r.Progress = noProgress
	}
	return r.Run(c.t.Context())
}

func millis(seconds string) int64 {
	f, _ := strconv.ParseFloat(seconds, 64)
	return int64(math.Round(f * 1000))
}

func writeBlock(t *testing.T, partition int, metric string, samples int) string {
	dir, start := filepath.Join(t.TempDir(), "block"), int64(partition)*compaction.Partition
	_, err := blocks.Write(t.Context(), dir, tsdb.BlockMeta{MinTime: start, MaxTime: start + compaction.Partition},
		func() storage.SeriesSet {
			return &oneSeries{
				series:    storage.NewListSeries(labels.FromStrings("__name__", metric), chunks.GenerateSamples(int(start), samples)),
				SeriesSet: storage.EmptySeriesSet(),
			}
		})
	assert.NoError(t, err)
	return dir
}

type oneSeries struct {
	storage.SeriesSet
	series storage.Series
	calls  int
}

func (s *oneSeries) Next() bool         { s.calls++; return s.calls == 1 }
func (s *oneSeries) At() storage.Series { return s.series }

func put(t *testing.T, b objstore.Bucket, object, text string) {
	t.Helper()
	require.NoError(t, b.Upload(t.Context(), object, strings.NewReader(text)))
}

// edit rewrites an object with f. It fails the test if f changes nothing.
func edit(t *testing.T, b objstore.Bucket, object string, f func(string) string) {
	t.Helper()
	text, err := readObject(t.Context(), b, object)
	require.NoError(t, err)
	require.NotEqual(t, string(text), f(string(text)))
	put(t, b, object, f(string(text)))
}

func flipBit(s string) string {
	b := []byte(s)
	b[len(b)/2] ^= 1
	return string(b)
}

func truncate(s string) string { return s[:len(s)/2] }

func blockObject(b *Backup, i int, file string) string {
	return folder + "/" + b.Blocks[i].ULID.String() + "/" + file
}

func manifestObject(b *Backup) string { return folder + "/" + b.Name() + manifestSuffix }

func verifyBackup(t *testing.T, in objstore.Bucket, b *Backup) error {
	return verifyNamed(t, in, b.Name())
}

// verifyNamed verifies a backup as it is stored. An empty name selects the newest.
func verifyNamed(t *testing.T, in objstore.Bucket, name string) error {
	r := NewRepository(in, "", quiet)
	found, err := r.Select(t.Context(), Selector{Name: name})
	if err != nil {
		return err
	}
	return r.Verify(t.Context(), found[0], noProgress)
}

// topLevel returns the number of entries in backup/: manifests, blocks, leases and garbage lists.
func topLevel(t *testing.T, b objstore.Bucket) (n int) {
	require.NoError(t, b.Iter(t.Context(), folder+"/", func(string) error { n++; return nil }))
	return n
}

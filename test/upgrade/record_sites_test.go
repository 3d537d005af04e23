// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e && record

package upgrade_test

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/value"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/test/framework/buckettest"
	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/fake"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
	"github.com/deucaliondb/deucalion/test/upgrade"
)

// TestMakeCatalog records catalogRelease with this tree's binary.
func TestMakeCatalog(t *testing.T) {
	s := newSite(t)
	s.sidecar("foreign", -8*day, "orders")
	s.sidecar("foreign, masked", -6*day, "orders", "secret")
	kept := s.sidecar("adopted", -4*day, "orders")
	rewritten := s.sidecar("adopted, retired", -2*day, "orders", "secret")
	s.restart("", s.bucketFlag())
	s.write(0, 2*day+13*hour, "orders", "secret")
	s.awaitCompacted(2 * day)
	runCommand(t, "bucket", "adopt", "--yes", "--block="+kept, "--block="+rewritten, "--url=http://"+s.node.Addr)
	s.delete("secret")
	buckettest.AwaitListed(t, s.node, map[string]string{rewritten: catalogStates["adopted, retired"]})
	s.awaitCompacted(2 * day)
	s.restart("", s.bucketFlag())
	s.write(3*day, 5*day, "orders")
	s.awaitCompacted(4*day + 2*hour)

	blocks, err := buckettest.Blocks(s.bucket)
	require.NoError(t, err)
	for id, b := range blocks {
		if b.Origin() == nil {
			continue
		}
		role := "own"
		if b.Origin().Adopted {
			role = "adopted"
		}
		if b.Mark != nil {
			role += ", retired"
		}
		s.Blocks[role] = append(s.Blocks[role], id)
	}
	buckettest.AwaitListed(t, s.node, s.listing(catalogStates))
	require.Empty(t, client.Diff(s.Data, readAll(t, s.node), 10))
	s.save(catalogRelease)
}

// TestMakeLineage records lineageRelease with this tree's binary. TMPDIR must be on a file system
// that nothing else writes to.
func TestMakeLineage(t *testing.T) {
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

// TestMakeMarks records marksRelease with the binary of 0.2.0 in DEUCALION_BIN.
func TestMakeMarks(t *testing.T) {
	s := newSite(t)
	s.restart("")
	s.write(0, 8*day, "orders", "secret")
	s.write(8*day, 11*day, "orders")
	s.sidecar(replacedWrongly, 4*day, "orders", "payments")
	s.sidecar(replacedWrongly, 6*day, "orders", "payments", "secret")
	s.restart("", s.bucketFlag())
	s.awaitCompacted(10 * day)

	// These blocks are added later because they would have made the node upload the first four
	// days.
	s.sidecar(deletedSidecar, -6*day, "orders", "secret")
	s.sidecar(expiredSidecar, -4*day, "orders")
	s.sidecar(deletedSidecar, -2*day, "orders", "secret")
	s.restart("", s.bucketFlag())
	buckettest.AwaitSamples(t, "the older blocks", between(s.Data, -6*day, 0), func(ctx context.Context) (client.Data, error) {
		all, err := s.node.Client().ReadAll(ctx)
		return between(all, -6*day, 0), err
	})
	before, err := buckettest.Blocks(s.bucket)
	require.NoError(t, err)
	s.delete("secret")
	s.awaitCompacted(10 * day)

	s.restart("", s.bucketFlag(), fmt.Sprintf("--objstore.retention=%.0fh", time.Since(time.UnixMilli(base-day)).Hours()))
	s.awaitBlocks("the expiry", func(_ string, b buckettest.Block) bool { return b.Mark != nil || b.MaxTime > base-day })
	s.restart("", s.bucketFlag())
	s.write(11*day, 11*day+1, "orders") // This sample is only in the Raft log.
	s.awaitCompacted(10*day + 14*hour)

	blocks, err := buckettest.Blocks(s.bucket)
	require.NoError(t, err)
	for id, b := range blocks {
		require.False(t, b.MinTime >= base && b.MinTime < base+4*day, "the first days must not be uploaded")
		role := deletedOwn
		switch {
		case b.Origin() == nil:
			require.NotNil(t, b.Mark)
			continue
		case b.Mark == nil:
			continue
		case b.Mark.UnprovenExpiry():
			role = expiredOwn
		case before[id].Mark != nil:
			role = compactedOwn
		}
		s.Blocks[role] = append(s.Blocks[role], id)
	}
	require.Len(t, s.Blocks, 6)
	require.NotContains(t, readAll(t, s.node), keyOf("payments"), "the old binary must have the bug that loses samples")
	s.save(marksRelease)
}

// TestMakeScrapeMembers records membersRelease with this tree's binary.
func TestMakeScrapeMembers(t *testing.T) {
	s := newSite(t)
	s.restart("")
	s.awaitScrapeMember(1)
	s.restart("")
	s.awaitScrapeMember(membersVersion)
	s.save(membersRelease)
}

// TestMakeOutage records an outage with the binary in DEUCALION_BIN, which may be that of any
// release.
func TestMakeOutage(t *testing.T) {
	targets := fake.StaticTargets("answer 42\n")
	t.Cleanup(targets.Close)
	recordOutage(t, filepath.Join(outputDir(t), "outage"), targets.ScrapeConfig("j", 1))
}

// TestMakeEpisodes records the outage of a release, with a target that exposes timestamps and one
// that does not. Only test/tools/scripts/fixture.sh runs it.
func TestMakeEpisodes(t *testing.T) {
	target := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprintln(w, "answer 42", time.Now().Add(-2*time.Minute).UnixMilli())
	}))
	t.Cleanup(target.Close)
	ordinary := fake.StaticTargets("answer 42\n")
	t.Cleanup(ordinary.Close)
	withTimestamps := fmt.Sprintf("{job_name: j, static_configs: [{targets: ['%s']}]}", target.Listener.Addr())
	recordOutage(t, filepath.Join(outputDir(t), "outage"), withTimestamps+", "+ordinary.ScrapeConfig("ordinary", 1))
}

// TestMakeWriters records an outage whose merge depends on the file island/writers.
func TestMakeWriters(t *testing.T) {
	targets := fake.StaticTargets("answer 42\n")
	t.Cleanup(targets.Close)
	recordOutage(t, "testdata/v0.6-writers/outage", targets.ScrapeConfig("j", 1))
}

// TestMakeTrackedTimestamps records an outage whose file island/writers has a target with
// track_timestamps_staleness.
func TestMakeTrackedTimestamps(t *testing.T) {
	target := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprintln(w, "answer 42", time.Now().Add(-time.Second).UnixMilli())
	}))
	t.Cleanup(target.Close)
	job := fmt.Sprintf("{job_name: j, track_timestamps_staleness: true, static_configs: [{targets: ['%s']}]}", target.Listener.Addr())
	recordOutage(t, "testdata/v0.6-tracked/outage", job)
}

// TestMakeSpill records an outage whose samples are in island/spilled, with a binary up to 0.8.0.
func TestMakeSpill(t *testing.T) {
	targets := fake.StaticTargets("answer 42\n")
	t.Cleanup(targets.Close)
	c := startOutage(t, targets.ScrapeConfig("j", 1))
	island := c.Nodes[2]
	require.NoError(t, island.Stop())
	var fs syscall.Statfs_t
	require.NoError(t, syscall.Statfs(island.Dir, &fs))
	lowButNotFull := int64(fs.Bavail) * fs.Bsize * 5 / 4
	island.AddFlags(fmt.Sprintf("--storage.min-free=%dB", lowButNotFull))
	require.NoError(t, island.Start())
	data := observeOutage(t, island)
	require.NoError(t, island.Stop())
	require.DirExists(t, filepath.Join(island.Dir, "island", "spilled"))
	packCluster(t, "testdata/v0.6-spilled/outage", c, data)
	recordOutageSamples(t, "testdata/v0.6-spilled/outage")
}

func recordOutage(t *testing.T, release, job string) {
	c := startOutage(t, job)
	data := observeOutage(t, c.Nodes[2])
	require.NoError(t, c.Nodes[2].Kill())
	packCluster(t, release, c, data)
	recordOutageSamples(t, release)
}

// TestMakeOutageSamples adds the samples to an outage that was recorded without them.
func TestMakeOutageSamples(t *testing.T) {
	recordOutageSamples(t, filepath.Join(outputDir(t), "outage"))
}

// recordOutageSamples stores the samples of a recorded outage after its merge, up to the last
// scrape. Later stale markers depend on when the recording is opened.
func recordOutageSamples(t *testing.T, release string) {
	all := harness.ReadAll(t, mergeOutage(t, release).Nodes[0])
	var end int64
	for _, samples := range all {
		for _, x := range samples {
			if x.Bits != value.StaleNaN {
				end = max(end, x.T)
			}
		}
	}
	writeJSON(t, release+samplesSuffix, upgrade.Results{Data: between(all, 0, end-base+1)})
}

// TestMakeUnfinishedSamples stores the samples of unfinishedRelease.
func TestMakeUnfinishedSamples(t *testing.T) {
	dir := t.TempDir()
	unpack(t, unfinishedRelease, dir)
	n := prepareNodeWithFlags(t, []string{longRetention})
	start(t, n)
	runCommand(t, "restore", "--from="+dir, "--url="+n.Addr, "--external-label=cluster=eu1")
	writeJSON(t, unfinishedRelease, upgrade.Results{Data: readAll(t, n)})
}

// startOutage returns a cluster of which only the last node is running.
func startOutage(t *testing.T, job string) *local.Cluster {
	c := prepareOutage(t, job)
	harness.Start(t, c)
	time.Sleep(5 * time.Second)
	for _, n := range c.Nodes[:2] {
		require.NoError(t, n.Kill())
	}
	return c
}

func observeOutage(t *testing.T, island *local.Server) outage {
	time.Sleep(20 * time.Second)
	now := time.Now().UnixMilli()
	data := outage{now, scraped(t, island, now)}
	require.Greater(t, len(data.Scraped), 10)
	return data
}

// packCluster records the data directories of nodes that are not running.
func packCluster(t *testing.T, release string, c *local.Cluster, results any) {
	pack(t, release, copyCluster(t, c), results)
}

func copyCluster(t *testing.T, c *local.Cluster) (dir string) {
	dir = t.TempDir()
	for _, n := range c.Nodes {
		require.NoError(t, os.RemoveAll(filepath.Join(n.Dir, "live")))
		require.NoError(t, os.CopyFS(filepath.Join(dir, n.Name), os.DirFS(n.Dir)))
	}
	return dir
}

// expire removes the samples of a metric before a time from the expected data, and waits for the node
// to do the same.
func (s *site) expire(name string, before int64) {
	s.Data[keyOf(name)] = between(s.Data, before, 100*day)[keyOf(name)]
	buckettest.AwaitSamples(s.t, "the samples to expire", s.Data, s.node.Client().ReadAll)
}

func (s *site) endGracePeriod() {
	resp, err := s.node.Client().Post(s.t.Context(), "/api/v1/admin/tsdb/clean_tombstones", nil)
	require.NoError(s.t, err)
	require.NoError(s.t, resp.Err())
}

// TestMakeGracePeriod records graceRelease with this tree's binary.
func TestMakeGracePeriod(t *testing.T) {
	s := newSite(t)
	s.restart("", s.bucketFlag())
	s.write(0, 3*day+1, "orders", "debug")
	s.awaitCompacted(2 * day)
	all := maps.Clone(s.Data)
	for _, name := range []string{"orders", "debug"} {
		s.restart("", s.bucketFlag(), policyFlag(t, "rules: [{match: "+name+", retention: 1d}]"))
		s.expire(name, 2*day)
		s.Data = maps.Clone(all)
	}
	s.save(graceRelease)
}

// TestMakeUndoWindow records undoRelease with this tree's binary.
func TestMakeUndoWindow(t *testing.T) {
	s := newSite(t)
	s.restart("")
	s.write(0, 3*day+1, "orders")
	all := maps.Clone(s.Data)
	s.retention = "2d"
	s.restart("")
	s.expire("orders", day)
	s.retention = "1d"
	s.restart("")
	s.expire("orders", 2*day)
	s.Data = all
	s.save(undoRelease)
}

// TestMakePolicy records policyRelease with this tree's binary.
func TestMakePolicy(t *testing.T) {
	s := newSite(t)
	s.restart("", s.bucketFlag())
	s.write(0, 5*day+1, "orders", "debug", "trace")
	s.awaitCompacted(4 * day)
	s.restart("", s.bucketFlag(), policyFlag(t, `rules: [{match: orders, retention: forever}, {match: '{__name__=~"orders|trace"}', retention: 1d}]`))
	s.expire("trace", 4*day)
	s.endGracePeriod()
	time.Sleep(5 * time.Second) // For the rewrites in the bucket.
	s.restart("", s.bucketFlag(), policyFlag(t, recordedPolicy), "--web.enable-rules-api")
	s.expire("debug", 3*day)
	s.endGracePeriod()
	resp, err := s.node.Client().Do(t.Context(), "POST", "/config/v1/rules/team%2Fa", nil, []byte("{name: größe, rules: [{alert: Never, expr: absent_metric > 0}]}"))
	require.NoError(t, err)
	require.NoError(t, resp.Err())
	time.Sleep(5 * time.Second)
	s.restart("", s.bucketFlag(), policyFlag(t, recordedPolicy))
	s.write(5*day+12*hour, 5*day+13*hour, "orders", "debug")
	s.expire("debug", 3*day+12*hour)
	s.save(policyRelease)
}

// save kills the node and records the site as a fixture.
func (s *site) save(release string) {
	require.NoError(s.t, s.node.Kill())
	require.NoError(s.t, os.RemoveAll(filepath.Join(s.node.Dir, "live")))
	all := s.t.TempDir()
	require.NoError(s.t, os.CopyFS(filepath.Join(all, filepath.Base(s.node.Dir)), os.DirFS(s.node.Dir)))
	require.NoError(s.t, os.CopyFS(filepath.Join(all, "bucket"), os.DirFS(s.bucket)))
	require.NoError(s.t, os.MkdirAll(filepath.Dir(release), 0o777))
	pack(s.t, release, all, s.siteRecord)
}

// sidecar uploads a two-day block as a Thanos sidecar would, records it under role and returns its
// ULID.
func (s *site) sidecar(role string, from int64, names ...string) string {
	series := sparse(from, from+2*day, names...)
	id := buckettest.Sidecar{
		Labels: map[string]string{"cluster": "eu1", "replica": "a"}, From: base + from, To: base + from + 2*day, Series: series,
	}.Upload(s.t, s.bucket)
	buckettest.Add(s.Data, eu1, series...)
	s.Blocks[role] = append(s.Blocks[role], id)
	return id
}

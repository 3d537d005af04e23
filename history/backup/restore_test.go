// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"encoding/json"
	"slices"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore"

	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/history/client"
	"github.com/deucaliondb/deucalion/storage/blocks"
	"github.com/deucaliondb/deucalion/storage/compaction"
)

// uploadBlock uploads a block to long-term storage, and returns its directory in the bucket.
func uploadBlock(t *testing.T, b objstore.Bucket, cluster string, partition int, metric string) string {
	dir := writeBlock(t, partition, metric, 10)
	m, err := blocks.ReadMeta(dir)
	require.NoError(t, err)
	put, err := bucket.Upload(t.Context(), b, dir, bucket.Meta{
		BlockMeta: m, Thanos: bucket.Thanos{Labels: map[string]string{"cluster": cluster}},
	}, m.MaxTime)
	require.NoError(t, err)
	return put.ULID.String()
}

func TestRestoreChoosesCluster(t *testing.T) {
	// Each cluster has one metric, named like its ID. The target cluster has the ID "new".
	type source struct{ id, label string }
	eu := labels.FromStrings("cluster", "eu")
	for name, c := range map[string]struct {
		backups, uploaded []source
		target            string
		flags             Restore
		want, fails       string
	}{
		"only backup":                         {backups: []source{{"a", "eu"}}, want: "a"},
		"own backup":                          {backups: []source{{"new", "eu"}}, target: "eu", want: "new"},
		"by target's labels":                  {backups: []source{{"a", "eu"}, {"b", "us"}}, target: "eu", want: "a"},
		"by flag":                             {backups: []source{{"a", "eu"}, {"b", "us"}}, target: "us", flags: Restore{Labels: eu}, want: "a"},
		"target has no labels":                {backups: []source{{"a", "eu"}, {"b", ""}}, fails: "backups of 2 clusters"},
		"no labels at all":                    {backups: []source{{"a", ""}, {"b", ""}}, fails: "backups of 2 clusters"},
		"after a loss":                        {backups: []source{{"a", "eu"}, {"new", "eu"}}, target: "eu", fails: "of cluster a "},
		"after a loss, renamed":               {backups: []source{{"a", "eu"}, {"new", "eu2"}}, target: "eu2", fails: "of cluster a "},
		"after a loss, by label":              {backups: []source{{"a", "eu"}, {"new", "eu"}}, flags: Restore{Labels: eu}, fails: "--cluster-id"},
		"after a loss, by ID":                 {backups: []source{{"a", "eu"}, {"new", "eu"}}, target: "eu", flags: Restore{ClusterID: "a"}, want: "a"},
		"recovered":                           {backups: []source{{"a", "eu"}, {"a-01", "eu"}}, want: "a-01"},
		"conflicting labels":                  {backups: []source{{"b", "us"}}, target: "eu", fails: "--external-label=cluster=us"},
		"unknown labels":                      {backups: []source{{"b", "us"}}, flags: Restore{Labels: eu}, fails: "neither a backup nor a block"},
		"unknown ID":                          {backups: []source{{"b", "us"}}, flags: Restore{ClusterID: "a"}, fails: "no backup found"},
		"only uploaded blocks":                {backups: []source{{"b", "us"}}, uploaded: []source{{"a", "eu"}}, target: "eu", want: "a"},
		"uploaded blocks of another cluster":  {backups: []source{{"b", ""}}, uploaded: []source{{"a", "eu"}}, want: "b"},
		"uploaded blocks of several clusters": {uploaded: []source{{"a", "eu"}, {"b", "us"}}, fails: "blocks of several clusters"},
		"nothing":                             {fails: "neither a backup nor a block"},
	} {
		t.Run(name, func(t *testing.T) {
			b := objstore.NewInMemBucket()
			for _, s := range c.backups {
				made := newCluster(t, s.id, s.label, "dropped", s.id).backUp(b)
				made.Blocks = made.Blocks[1:] // Partition 0 must come from the uploaded blocks.
				require.NoError(t, NewRepository(b, "", quiet).writeManifest(t.Context(), made))
			}
			for _, s := range c.uploaded {
				uploadBlock(t, b, s.label, 0, s.id)
			}
			target := newCluster(t, "new", c.target)
			if err := target.restore(b, c.flags); c.fails == "" {
				require.NoError(t, err)
			} else {
				require.ErrorContains(t, err, c.fails)
			}
			require.Equal(t, c.want, target.restored())
		})
	}
}

func TestRestoreByName(t *testing.T) {
	b := objstore.NewInMemBucket()
	eu, us := newCluster(t, "a", "eu", "eu").backUp(b), newCluster(t, "b", "us", "us").backUp(b)
	target := newCluster(t, "new", "eu")
	require.ErrorContains(t, target.restore(b, Restore{Name: eu.Name(), ClusterID: "b"}), "does not match")

	// The unreadable manifest may be the newest backup of any cluster.
	put(t, b, "backup/29991231T000000Z.json", "")
	require.ErrorContains(t, target.restore(b, Restore{}), "29991231T000000Z")

	var plan Plan
	var done, total int64
	require.NoError(t, target.restore(b, Restore{
		Name: us.Name(), Planned: func(p Plan) { plan = p },
		Progress: func(n int64) client.Progress { total = n; return func(n int64) { done += n } },
	}))
	require.Equal(t, "us", target.restored())
	require.Equal(t, us.Name(), plan.Backup.Name())
	require.Equal(t, []int64{us.Bytes(), us.Bytes()}, []int64{total, done})
}

func TestResolveName(t *testing.T) {
	names := []string{"20260101T000000Z", "20260101T000000Z-aa", "20260102T000000Z-aa", "20260103T000000Z-aa", "20260103T000000Z-bb"}
	for name, want := range map[string]string{
		"20260101T000000Z": names[0], names[1]: names[1], "20260102T000000Z": names[2], "20260103T000000Z": "", "2026": "",
	} {
		got, err := resolveName(names, name)
		require.Equal(t, want, got)
		require.Equal(t, want == "", err != nil)
	}
}

func TestRestoreContinuesAfterCorruptBlocks(t *testing.T) {
	b := objstore.NewInMemBucket()
	made := newCluster(t, "a", "eu", "m0", "m1", "m2", "m3", "m4").backUp(b)
	made.Blocks = made.Blocks[3:]
	require.NoError(t, NewRepository(b, "", quiet).writeManifest(t.Context(), made))
	badMeta, badChunks := uploadBlock(t, b, "eu", 0, "m0"), uploadBlock(t, b, "eu", 1, "m1")
	uploadBlock(t, b, "eu", 2, "m2")
	edit(t, b, badMeta+"/meta.json", truncate)
	edit(t, b, badChunks+"/chunks/000001", flipBit)
	edit(t, b, blockObject(made, 0, "index"), flipBit)

	target := newCluster(t, "new", "eu")
	err := target.restore(b, Restore{})
	for _, text := range []string{"3 blocks could not be read", badMeta, badChunks, made.Blocks[0].ULID.String()} {
		require.ErrorContains(t, err, text)
	}
	require.Equal(t, "m2 m4", target.restored())
}

func TestRestoreCompares(t *testing.T) {
	// The backup's time is in the middle of its samples, as if the sender's clock were ahead.
	b := objstore.NewInMemBucket()
	made := newCluster(t, "a", "eu", "m0", "m1").backUp(b)
	made.Time = time.UnixMilli(compaction.Partition + 4)
	require.NoError(t, NewRepository(b, "", quiet).writeManifest(t.Context(), made))
	diverge := func(edit func(*fsm.DigestRange)) func(*protocol.DigestReport) {
		return func(r *protocol.DigestReport) {
			other := *r.Nodes[0].Result
			other.Ranges = slices.Clone(other.Ranges)
			edit(&other.Ranges[0])
			r.Nodes = append(r.Nodes, protocol.DigestNode{ID: "n2", Result: &other})
		}
	}
	busyAnswers := 2
	for name, c := range map[string]struct {
		edit  func(*protocol.DigestReport)
		fails string
	}{
		"equal":          {},
		"newest missing": {diverge(func(x *fsm.DigestRange) { x.Samples-- }), "node n2 has 9"},
		"other values":   {diverge(func(x *fsm.DigestRange) { x.Hash = "x" }), "node n2 has 10 (hash x)"},
		"additional":     {diverge(func(x *fsm.DigestRange) { x.Samples++ }), "node n2 has 11"},
		"one node is down": {func(r *protocol.DigestReport) {
			r.Nodes = []protocol.DigestNode{{ID: "n0", Missing: "it is down"}, r.Nodes[0], r.Nodes[0]}
		}, ""},
		"most nodes are down": {func(r *protocol.DigestReport) {
			r.Nodes = append(r.Nodes, protocol.DigestNode{ID: "n2", Missing: "it is down"}, protocol.DigestNode{ID: "n3", Missing: "it is down"})
		}, "node n2 could not be checked (it is down); make sure that it is running"},
		"a consistency check is running": {func(r *protocol.DigestReport) {
			if busyAnswers > 0 {
				busyAnswers--
				r.Nodes[0].Result = &fsm.DigestResult{Busy: true, Err: "another digest is already running"}
			}
		}, ""},
		"node cannot read": {func(r *protocol.DigestReport) { r.Nodes[0].Result.Err = "bad disk" }, "(bad disk); see its log"},
		"no nodes":         {func(r *protocol.DigestReport) { r.Nodes = nil }, "no node"},
	} {
		t.Run(name, func(t *testing.T) {
			target := newCluster(t, "new", "eu")
			target.editDigest = c.edit
			if err := target.restore(b, Restore{}); c.fails == "" {
				require.NoError(t, err)
			} else {
				require.ErrorContains(t, err, c.fails)
			}
		})
	}

	t.Run("additional samples are accepted, but do not make up for missing ones", func(t *testing.T) {
		target := newCluster(t, "new", "eu")
		target.imported = []string{writeBlock(t, 0, "m0", 11), writeBlock(t, 1, "m1", 9), writeBlock(t, 1, "scraped", 50)}
		target.dropImports = true
		require.ErrorContains(t, target.restore(b, Restore{}), "lacks 1 sample;")
		target.dropImports = false
		require.NoError(t, target.restore(b, Restore{}))
	})

	t.Run("nothing left to restore", func(t *testing.T) {
		target := newCluster(t, "new", "eu")
		require.ErrorContains(t, target.restore(b, Restore{Until: time.UnixMilli(-1)}), "later than --until")
		target.retention = "15d or 1GiB"
		require.ErrorContains(t, target.restore(b, Restore{}), "older than the retention")
		require.ErrorContains(t, target.restore(b, Restore{}), "--storage.retention.policy-file")
	})

	t.Run("one node has a wrong retention", func(t *testing.T) {
		target := newCluster(t, "new", "eu")
		target.retention, target.majorityRetention = "12m", "200y"
		require.NoError(t, target.restore(b, Restore{}))
		require.Equal(t, "m0 m1", target.restored())
	})

	t.Run("expired samples are not compared", func(t *testing.T) {
		target := newCluster(t, "new", "eu")
		target.retention = time.Since(time.UnixMilli(compaction.Partition * 3 / 2)).Truncate(time.Second).String()
		target.editDigest = func(r *protocol.DigestReport) {
			require.Greater(t, r.Nodes[0].Result.Ranges[0].Mint, int64(compaction.Partition*3/2))
		}
		var p Plan
		require.NoError(t, target.restore(b, Restore{Planned: func(got Plan) { p = got }}))
		require.Equal(t, 1, p.Expired)
		require.Equal(t, "m1", target.restored())
	})
}

func TestRestoreRuleGroups(t *testing.T) {
	s := newSource(t, samples{"m": {1}})
	require.ErrorContains(t, s.restore(s.bucket, Restore{Name: s.backUp(s.bucket).Name(), OnlyRuleGroups: true}), "has no rule groups")
	require.NoError(t, json.Unmarshal([]byte(`[{"namespace":"team","name":"a"}]`), &s.RuleGroups))
	s.Index++
	s.backUp(s.bucket)
	for _, c := range []struct {
		flags  Restore
		groups int
		fails  bool
	}{
		{Restore{}, 1, true}, // All samples have expired.
		{Restore{OnlyRuleGroups: true}, 1, false},
		{Restore{SkipRuleGroups: true}, 0, true},
		{Restore{OnlyRuleGroups: true, SkipRuleGroups: true}, 0, true},
		{Restore{Until: time.UnixMilli(-1)}, 0, true},
	} {
		target := newCluster(t, "new", "eu")
		target.retention = "1d"
		err := target.restore(s.bucket, c.flags)
		require.Equal(t, c.fails, err != nil, "%+v: %v", c.flags, err)
		require.Len(t, target.RuleGroups, c.groups)
		require.Empty(t, target.imported)
	}
}

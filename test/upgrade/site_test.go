// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package upgrade_test

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"math"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/prompb"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/buckettest"
	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

const day = 24 * hour

// eu1 is the set of external labels that externalLabelsConfig configures.
var eu1 = map[string]string{"cluster": "eu1"}

// siteRecord is the JSON file that is stored with the archive of a site.
type siteRecord struct {
	// Data holds all samples that were written and not deleted.
	Data client.Data `json:"data"`
	// Blocks holds the ULIDs of blocks by their role in the test.
	Blocks map[string][]string `json:"blocks"`
}

// site is a single node's data directory together with its FILESYSTEM bucket.
type site struct {
	siteRecord
	t           *testing.T
	dir, bucket string
	retention   string // The retention time for the next restart, if it should expire samples.
	node        *local.Server
	recordedDir string // Equals dir as long as the node has the recorded data.
}

func newSite(t *testing.T) *site {
	return &site{siteRecord: siteRecord{client.Data{}, map[string][]string{}}, t: t, dir: t.TempDir(), bucket: t.TempDir()}
}

// openSite unpacks a recorded site.
func openSite(t *testing.T, release string) *site {
	t.Helper()
	s := newSite(t)
	unpack(t, release, s.dir)
	s.bucket = filepath.Join(s.dir, "bucket")
	s.recordedDir = s.dir
	readJSON(t, release, &s.siteRecord)
	return s
}

// restart stops the node if it is running, and starts bin. An empty bin means this tree's binary.
func (s *site) restart(bin string, flags ...string) {
	s.t.Helper()
	s.stop()
	flags = append(flags, "--config.file="+externalLabelsConfig(s.t), "--storage.tsdb.retention.time="+cmp.Or(s.retention, "100y"))
	s.node = harness.Prepare(s.t, local.ClusterOptions{Bin: bin, Dir: s.dir, Nodes: 1, Flags: flags}).Nodes[0]
	start(s.t, s.node)
	if s.dir == s.recordedDir {
		requireHeldLevel(s.t, s.node)
	}
}

func (s *site) stop() {
	if s.node != nil && s.node.Running() {
		require.NoError(s.t, s.node.Stop())
	}
}

func (s *site) bucketFlag() string {
	file := filepath.Join(s.t.TempDir(), "bucket.yml")
	require.NoError(s.t, os.WriteFile(file, fmt.Appendf(nil, "type: FILESYSTEM\nconfig: {directory: %q}\n", s.bucket), 0o600))
	return "--objstore.config-file=" + file
}

// sparse returns series with a sample every twelve hours, which keeps the number of blocks small.
// from and to are milliseconds after base.
func sparse(from, to int64, names ...string) (all []prompb.TimeSeries) {
	for _, name := range names {
		s := prompb.TimeSeries{Labels: client.Labels("__name__", name)}
		for at := from; at < to; at += 12 * hour {
			s.Samples = append(s.Samples, prompb.Sample{Timestamp: base + at, Value: float64(at / hour)})
		}
		all = append(all, s)
	}
	return all
}

func (s *site) write(from, to int64, names ...string) {
	for at := from; at < to; at += 12 * hour {
		send(s.t, s.node, &prompb.WriteRequest{Timeseries: sparse(at, at+1, names...)})
	}
	buckettest.Add(s.Data, eu1, sparse(from, to, names...)...)
}

func keyOf(name string) string { return fmt.Sprintf(`{__name__=%q,cluster="eu1"}`, name) }

func (s *site) delete(name string) {
	require.NoError(s.t, s.node.Client().Delete(s.t.Context(), url.Values{"match[]": {name}}))
	delete(s.Data, keyOf(name))
}

// between returns the samples of d in [from, to), in milliseconds after base.
func between(d client.Data, from, to int64) client.Data {
	out := client.Data{}
	for key, samples := range d {
		if in := slices.DeleteFunc(slices.Clone(samples), func(x client.Sample) bool { return x.T < base+from || x.T >= base+to }); len(in) > 0 {
			out[key] = in
		}
	}
	return out
}

// awaitBlocks waits until check accepts every block in the bucket.
func (s *site) awaitBlocks(description string, check func(id string, b buckettest.Block) bool) {
	s.t.Helper()
	harness.Await(s.t, deadline, description, func(context.Context) error {
		blocks, err := buckettest.Blocks(s.bucket)
		for id, b := range blocks {
			if !check(id, b) {
				return fmt.Errorf("%w: block %s from day %d, mark %+v", errNotYet, id, (b.MinTime-base)/day, b.Mark)
			}
		}
		return err
	})
}

// awaitCompacted waits until the cluster has uploaded all samples before until, in milliseconds
// after base, and has compacted every complete window of two days.
func (s *site) awaitCompacted(until int64) {
	s.t.Helper()
	harness.Await(s.t, deadline, "the uploads", func(ctx context.Context) error {
		m, err := s.node.Client().Metrics(ctx)
		if err == nil && (m.Sum("deucalion_ship_until_timestamp_seconds") < float64((base+until)/1000) || m.Sum("deucalion_ship_pending_changes") > 0) {
			err = errNotYet
		}
		return err
	})
	s.awaitBlocks("the compaction", func(_ string, b buckettest.Block) bool {
		return b.Mark != nil || b.MinTime >= base+until-until%(2*day) || b.MaxTime-b.MinTime == 2*day
	})
}

// sweep backdates all deletion marks beyond the deletion delay, restarts the node and waits until
// the marked blocks are deleted.
func (s *site) sweep() {
	s.t.Helper()
	s.stop()
	buckettest.DateMarks(s.t, s.bucket, time.Now().Add(-73*time.Hour))
	s.restart("", s.bucketFlag())
	s.awaitBlocks("the deletion of marked blocks", func(_ string, b buckettest.Block) bool { return b.Mark == nil })
}

// listing converts expected columns by role into expected columns by block ID, for
// buckettest.AwaitListed.
func (s *site) listing(roles map[string]string) map[string]string {
	want := map[string]string{}
	for role, columns := range roles {
		require.NotEmpty(s.t, s.Blocks[role], role)
		for _, id := range s.Blocks[role] {
			want[id] = columns
		}
	}
	return want
}

// query reads all samples with PromQL and returns them with the query's warnings. Unlike remote
// read, PromQL succeeds when blocks are skipped.
func (s *site) query() (client.Data, []string) {
	s.t.Helper()
	resp, err := s.node.Client().Get(s.t.Context(), "/api/v1/query", url.Values{"query": {`{__name__=~".+"}[30d]`}, "time": {client.Seconds(base + 15*day)}})
	require.NoError(s.t, err)
	require.NoError(s.t, resp.Err())
	var body struct {
		Data     struct{ Result model.Matrix }
		Warnings []string
	}
	require.NoError(s.t, json.Unmarshal(resp.Body, &body))
	data := client.Data{}
	for _, series := range body.Data.Result {
		key := keyOf(string(series.Metric[model.MetricNameLabel]))
		for _, x := range series.Values {
			data[key] = append(data[key], client.Sample{T: int64(x.Timestamp), Bits: math.Float64bits(float64(x.Value))})
		}
	}
	return data, body.Warnings
}

func (s *site) samples(context.Context) (client.Data, error) {
	data, _ := s.query()
	return data, nil
}

func (s *site) warnings() string {
	_, warnings := s.query()
	return strings.Join(warnings, "\n")
}

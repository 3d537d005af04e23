// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e && record

package upgrade_test

import (
	"context"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/prometheus/prometheus/prompb"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/buckettest"
	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/upgrade"
)

const (
	// agedInterval puts each sample into a partition of its own.
	agedInterval = 23 * hour
	threeYears   = 1142 * agedInterval
)

// TestMakeAgedBackups records the aged backups with the binary in DEUCALION_BIN.
func TestMakeAgedBackups(t *testing.T) {
	t.Run("plain", func(t *testing.T) {
		s := newSite(t)
		s.restart("")
		s.writeThreeYears(agedInterval)
		s.saveBackup(agedPlain, t.TempDir())
	})
	t.Run("policy", func(t *testing.T) {
		s := newSite(t)
		s.retention = "15d"
		s.restart("", policyFlag(t, "rules: [{match: orders, retention: 100y}]"))
		s.writeThreeYears(agedInterval)
		s.Data[keyOf("debug")] = between(s.Data, -15*day, 1)[keyOf("debug")]
		s.saveBackup(agedPolicy, t.TempDir())
	})
	t.Run("bucket", func(t *testing.T) {
		s := newSite(t)
		s.retention = "15d"
		s.restart("", s.bucketFlag())
		s.writeThreeYears(12 * agedInterval)
		s.awaitDroppedLocally(-16 * day)
		s.stop()
		buckettest.DateMarks(t, s.bucket, time.Now().Add(-73*time.Hour))
		s.restart("", s.bucketFlag())
		s.awaitBlocks("the deletion of marked blocks", func(_ string, b buckettest.Block) bool { return b.Mark == nil })
		s.saveBackup(agedBucket, s.bucket)
	})
}

// writeThreeYears writes two series up to base, and deletes a month of one.
func (s *site) writeThreeYears(interval int64) {
	for age := threeYears / interval; age >= 0; age-- {
		var all []prompb.TimeSeries
		for i, name := range []string{"orders", "debug"} {
			x := prompb.Sample{Timestamp: base - age*interval, Value: float64(2*age + int64(i))}
			all = append(all, prompb.TimeSeries{Labels: client.Labels("__name__", name), Samples: []prompb.Sample{x}})
		}
		send(s.t, s.node, &prompb.WriteRequest{Timeseries: all})
		buckettest.Add(s.Data, eu1, all...)
	}
	from, to := base-400*day, base-370*day
	form := url.Values{"match[]": {"orders"}, "start": {client.Seconds(from)}, "end": {client.Seconds(to)}}
	require.NoError(s.t, s.node.Client().Delete(s.t.Context(), form))
	key := keyOf("orders")
	s.Data[key] = slices.DeleteFunc(s.Data[key], func(x client.Sample) bool { return from <= x.T && x.T <= to })
}

// awaitDroppedLocally waits until the samples before until, in milliseconds after base, are only in
// the bucket.
func (s *site) awaitDroppedLocally(until int64) {
	harness.Await(s.t, 15*deadline, "the uploads and the retention", func(ctx context.Context) error {
		m, err := s.node.Client().Metrics(ctx)
		if err == nil && m.Sum("deucalion_ship_local_timestamp_seconds") < float64((base+until)/1000) {
			time.Sleep(time.Second)
			err = errNotYet
		}
		return err
	})
}

// saveBackup waits until the node has the expected samples, takes a backup to dir and records dir.
func (s *site) saveBackup(release, dir string) {
	buckettest.AwaitSamples(s.t, "the retained samples", s.Data, s.node.Client().ReadAll)
	runCommand(s.t, "backup", "--to="+dir, "--url=http://"+s.node.Addr)
	s.stop()
	require.NoError(s.t, os.MkdirAll(filepath.Dir(release), 0o777))
	pack(s.t, release, dir, upgrade.Results{Data: s.Data})
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package history benchmarks queries over a year of data in object storage. It compares a Deucalion
// node with Thanos, and with a stock Prometheus that has the same blocks on local disk.
package history

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/deucaliondb/deucalion/history/store"
)

// Options configures Run.
type Options struct {
	Bin, Stock string   // Paths of the deucalion and prometheus binaries.
	Thanos     string   // Path of the thanos binary. If empty, Thanos is not measured.
	Flags      []string // Extra flags for the node.
	Dir        string   // Directory for data and logs. A bucket from an earlier run is reused.
	Series     int
	Interval   time.Duration // Time between samples.
	Latency    time.Duration // Simulated latency of the object storage.
	Rounds     int           // Number of cold starts per query.
	Only       *regexp.Regexp
	Out        io.Writer

	oneMetric bool // All series have the same name.
}

const (
	cluster = "bench"
	day     = 24 * time.Hour
	year    = 365 * day
)

// Run runs the benchmark and prints the result table.
func Run(ctx context.Context, o Options) error {
	buckets := filepath.Join(o.Dir, "buckets")
	end, name, err := prepare(ctx, o, buckets)
	if err != nil {
		return err
	}
	addr, stop, err := serve(buckets, o.Latency)
	if err != nil {
		return err
	}
	defer func() { _ = stop() }()
	config := filepath.Join(o.Dir, "objstore.yml")
	if err := os.WriteFile(config, objstore(name, addr), 0o600); err != nil {
		return err
	}
	for _, old := range []string{"stock", "node", "thanos"} { // Only the bucket is reused.
		if err := os.RemoveAll(filepath.Join(o.Dir, old)); err != nil {
			return err
		}
	}
	stock, err := newStock(o, filepath.Join(buckets, name))
	if err != nil {
		return err
	}
	defer stock.close()
	node, err := newNode(ctx, o, config)
	if err != nil {
		return err
	}
	defer node.close()
	all := []*contender{stock, node}
	if o.Thanos != "" {
		thanos, err := newThanos(o, config)
		if err != nil {
			return err
		}
		defer thanos.close()
		all = append(all, thanos)
	}
	t := &table{out: o.Out}
	t.head(all)
	for _, q := range queries(o, end) {
		if o.Only != nil && !o.Only.MatchString(q.name) {
			continue
		}
		if err := t.measure(ctx, o.Rounds, q, all); err != nil {
			return fmt.Errorf("%s: %w", q.name, err)
		}
	}
	return nil
}

// objstore returns the object storage configuration for a bucket on the S3 server at addr.
func objstore(bucket, addr string) []byte {
	return fmt.Appendf(nil, "type: S3\nconfig: {bucket: %s, endpoint: %q, access_key: a, secret_key: b, insecure: true, region: r, bucket_lookup_type: path}\n", bucket, addr)
}

// prepare creates the bucket unless an earlier run did. It returns the end time of the data and the
// bucket's name.
func prepare(ctx context.Context, o Options, buckets string) (end time.Time, name string, err error) {
	if err := os.MkdirAll(buckets, 0o755); err != nil {
		return end, "", err
	}
	form := fmt.Sprintf("year-of-%d-every-%s-until-", o.Series, o.Interval)
	old, err := filepath.Glob(filepath.Join(buckets, form+"????-??-??"))
	if err != nil {
		return end, "", err
	}
	if len(old) > 0 {
		name = filepath.Base(slices.Max(old))
		end, err = time.Parse(time.DateOnly, strings.TrimPrefix(name, form))
		return end, name, err
	}
	end = time.Now().UTC().Add(-store.MinBlockAge).Truncate(window) // A node reads no later samples there.
	name = form + end.Format(time.DateOnly)
	start := time.Now()
	err = fill(ctx, filepath.Join(buckets, name), o, end)
	fmt.Fprintf(o.Out, "generated a year of %d series with a sample every %s in %.0f s\n", o.Series, o.Interval, time.Since(start).Seconds())
	return end, name, err
}

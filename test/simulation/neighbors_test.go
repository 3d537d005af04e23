// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"math"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/history/bucket"
	own "github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/storage/blocks"
	"github.com/deucaliondb/deucalion/test/testkit/simnet"
)

// Values of the label "pod" for the series that other writers put into the bucket.
const (
	sidecarPod = "sidecar"
	trialPod   = "trial"
)

// neighbor returns a world without machines that has its own network and shares the object storage
// of w.
func (w *world) neighbor(name string, flags storageFlags) *world {
	dir, err := os.MkdirTemp(w.dir, name+"-")
	require.NoError(w, err)
	flags.bucket = w.bucket
	return &world{
		T: w.T, seed: w.seed, dir: dir, config: w.config, logger: w.logger.With("cluster", name), storageFlags: flags,
		net: simnet.New(w.seed, 100*time.Microsecond, 300*time.Microsecond),
	}
}

// clone returns a neighbor whose machines have copies of the disks of w. All machines must be down.
func (w *world) clone(flags storageFlags) *world {
	c := w.neighbor("clone", flags)
	for _, m := range w.machines {
		dir := filepath.Join(c.dir, m.id)
		w.copyDir(dir, m.dir)
		c.machines = append(c.machines, &machine{w: c, ip: m.ip, bootstrapExpect: m.bootstrapExpect, id: m.id, dir: dir})
	}
	return c
}

// visit runs a neighbor for long enough to act on the bucket, calls do in between, and stops the
// neighbor again.
func (w *world) visit(do func()) {
	defer w.stopAll()
	w.awaitHealthy()
	time.Sleep(10 * time.Second)
	do()
	time.Sleep(30 * time.Second)
}

// must retries f on the first machine until it succeeds, and fails the test after recoveryTimeout.
func (w *world) must(f func(ctx context.Context, p *process) error) {
	w.Helper()
	ok := w.within(recoveryTimeout, func() error {
		return w.machines[0].use(func(p *process) error {
			ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
			defer cancel()
			if err := p.catchUp(ctx); err != nil {
				return err
			}
			return f(ctx, p)
		})
	})
	if !ok {
		w.FailNow()
	}
}

// awaitCatalog waits until the catalog meets a condition, and returns it.
func (w *world) awaitCatalog(what string, ok func(bucket.Catalog) bool) (c bucket.Catalog) {
	w.Helper()
	w.must(func(_ context.Context, p *process) (err error) {
		if c, err = bucket.CatalogOf(p.fsm); err == nil && !ok(c) {
			err = fmt.Errorf("waiting for %s in %+v", what, c)
		}
		return err
	})
	return c
}

// wipe deletes all samples of the matching series, as an operator does to clear test data.
func (w *world) wipe(m *labels.Matcher) { w.deleteRange(m, 0, math.MaxInt64) }

func (w *world) deleteRange(m *labels.Matcher, mint, maxt int64) {
	w.must(func(ctx context.Context, p *process) error {
		_, err := p.cluster.Requests.Propose(ctx, entry.EncodeDelete(entry.Delete{Mint: mint, Maxt: maxt, Selectors: [][]*labels.Matcher{{m}}}))
		return err
	})
}

// push writes samples of one series.
func (w *world) push(ls labels.Labels, row []sample) {
	w.must(func(ctx context.Context, p *process) error {
		b := p.fsm.NewBatch()
		defer b.Release()
		b.Series(ls)
		for _, x := range row {
			b.Add(own.Sample{T: x.t, V: x.v})
		}
		_, err := b.Commit(ctx, p.cluster.Requests)
		return err
	})
}

// scraped returns one sample per scrape interval in [begin, end).
func scraped(begin, end int64) (row []sample) {
	for t := begin; t < end; t += scrapeEvery.Milliseconds() {
		row = append(row, sample{t, float64(t / 1000)})
	}
	return row
}

// blockOf writes a block with one series, and returns its directory.
func (w *world) blockOf(ls labels.Labels, row []sample) string {
	parent, err := os.MkdirTemp(w.dir, "block-")
	require.NoError(w, err)
	dir, err := tsdb.CreateBlock([]storage.Series{storage.NewListSeries(ls, chunkSamples(row))}, parent, 0, slog.New(slog.DiscardHandler))
	require.NoError(w, err)
	return dir
}

// sidecarUpload uploads a block as the Thanos sidecar of a Prometheus replica would. If replica is
// empty, the block has exactly the external labels of the cluster.
func (w *world) sidecarUpload(replica string, ls labels.Labels, row []sample) ulid.ULID {
	dir := w.blockOf(ls, row)
	m, err := blocks.ReadMeta(dir)
	require.NoError(w, err)
	external := w.externalLabels().Map()
	if replica != "" {
		external["replica"] = replica
	}
	put, err := bucket.Upload(w.Context(), bucketClient{w.bucket, new(atomic.Bool)}, dir, bucket.Meta{BlockMeta: m, Thanos: bucket.Thanos{Labels: external}}, m.MaxTime)
	require.NoError(w, err)
	return put.ULID
}

// objectsOf returns the objects of a block with their content.
func (c *flakyBucket) objectsOf(id ulid.ULID) map[string][]byte {
	all := c.Objects()
	maps.DeleteFunc(all, func(name string, _ []byte) bool { return !strings.HasPrefix(name, id.String()) })
	return all
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/labels"
	promstorage "github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/index"
	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore"

	"github.com/deucaliondb/deucalion/history/bucket"
	apiclient "github.com/deucaliondb/deucalion/history/client"
	"github.com/deucaliondb/deucalion/internal/failpoint"
	"github.com/deucaliondb/deucalion/server"
	"github.com/deucaliondb/deucalion/storage/blocks"
)

const (
	oldSamples = 60 // per series and block, one a minute
	// fastLatency is long enough for a kill to arrive during the read that has triggered it.
	fastLatency = 10 * time.Millisecond
	// trialSlack is how much longer than its reads an operation may take, for example to wait for a lease.
	trialSlack = 3 * time.Hour
)

var errTrialKilled = errors.New("killed")

// dataSize is the number of old blocks, and of the series in each.
type dataSize struct{ blocks, series int }

// trial is one run of an operation, in a world of its own.
type trial struct {
	*world
	dataSize
	op    operation
	meter meter
	// stretch is the factor by which skips lengthen the reads. Skipped time costs no CPU time, and
	// still counts for every deadline above shortTimer.
	stretch time.Duration
	awake   time.Duration // the time between two skips

	longTerm   objstore.Bucket // the cluster's bucket, if it has one
	repository objstore.Bucket // for backups
	oldDirs    []string        // the old blocks, oldest first
	blockBytes int64           // the size of one of them
	victim     *machine        // the node that does the work, and that commands call
	digests    time.Duration   // the interval of scheduled checks for nodes that start from now on
	live       atomic.Pointer[[]string]
}

// command is one run of a command of deucalion.
type command struct {
	*trial
	ctx      context.Context
	endpoint apiclient.Endpoint
}

// inTrial prepares op with old blocks of the given size, and calls play.
func inTrial(t *testing.T, op operation, size dataSize, play func(*trial)) {
	inWorld(t, 1, 0, func(w *world) {
		x := &trial{world: w, op: op, dataSize: size, digests: -1, stretch: 1, awake: time.Second}
		w.config, w.editOptions = "global: {external_labels: {cluster: sim}}", x.editNode
		x.repository = x.newBucket("backups")
		if op.bucket {
			x.longTerm = x.newBucket("bucket")
			w.storageFlags = storageFlags{bucket: newFlakyBucket(w.rng(5, 0)), retention: day}
		}
		x.findLiveDirs()
		failpoint.OnRead.Store(new(x.onRead))
		defer failpoint.OnRead.Store(nil)
		defer w.stopAll()
		for age := size.blocks; age > 0; age-- { // No two share a compaction window of the bucket.
			x.oldDirs = append(x.oldDirs, x.writeBlock(ago(time.Duration(age+1)*2*day)))
		}
		x.newCluster()
		for _, step := range op.prepare {
			step(x)
		}
		defer x.meter.reset(0)
		play(x)
	})
}

// newBucket returns a directory, because that lists the sizes of objects, as providers do.
func (x *trial) newBucket(name string) objstore.Bucket {
	b, err := bucket.OpenPath(filepath.Join(x.dir, name))
	require.NoError(x, err)
	return b
}

func (x *trial) editNode(p *process, o *server.Config) {
	o.Storage.Options.MaxBlockSpan, o.Storage.Options.FreezeSamples = 2*time.Hour, 0
	o.Cluster.DigestInterval = x.digests
	o.Cluster.Node.SnapshotAge = x.op.snapshotAge
	if x.longTerm != nil {
		o.LongTerm.CacheBytes = 64 << 20
		o.Hooks.OpenBucket = func() (objstore.Bucket, error) {
			return bucket.TimeoutBucket{Bucket: meteredBucket{x.longTerm, &x.meter, p.bucketDenied.Load}}, nil
		}
	}
}

func (x *trial) newCluster() {
	x.replaceCluster(cmp.Or(x.op.nodes, 1), x.storageFlags, nil)
	x.push(orders, []sample{{time.Now().UnixMilli(), 1}})
	x.victim = x.machines[slices.IndexFunc(x.machines, func(m *machine) bool {
		return len(x.machines) == 1 || !m.running.Load().cluster.Roster.IsLeader()
	})]
}

// onRead charges the reads of the nodes, except those of a killed one that is still shutting down.
func (x *trial) onRead(path string, size int) {
	if slices.ContainsFunc(*x.live.Load(), func(dir string) bool { return strings.HasPrefix(path, dir+"/") }) {
		x.meter.charge(context.Background(), size, 0)
	}
}

func oldSeries(i int) labels.Labels {
	return labels.FromStrings("__name__", "old", "series", fmt.Sprintf("%04d", i))
}

// writeBlock writes a block with one chunk per series, in several segments.
func (x *trial) writeBlock(start int64) string {
	m := tsdb.BlockMeta{ULID: ulid.Make(), Version: 1, MinTime: start, MaxTime: start + (2 * time.Hour).Milliseconds()}
	m.Compaction = tsdb.BlockMetaCompaction{Level: 1, Sources: []ulid.ULID{m.ULID}}
	m.Stats = tsdb.BlockStats{NumSeries: uint64(x.series), NumChunks: uint64(x.series), NumSamples: uint64(x.series * oldSamples)}
	c := chunks.Meta{MinTime: start, Chunk: chunkenc.NewXORChunk()}
	appender, err := c.Chunk.Appender()
	require.NoError(x, err)
	values := x.rng(12, 0)
	for i := range int64(oldSamples) {
		c.MaxTime = start + i*time.Minute.Milliseconds()
		appender.Append(0, c.MaxTime, values.Float64())
	}
	dir := filepath.Join(x.dir, "old", m.ULID.String())
	chunkBytes := int64(x.series * len(c.Chunk.Bytes()))
	chunkWriter, err := chunks.NewWriter(filepath.Join(dir, "chunks"), chunks.WithSegmentSize(chunkBytes/7))
	require.NoError(x, err)
	indexWriter, err := index.NewWriter(x.Context(), filepath.Join(dir, "index"))
	require.NoError(x, err)
	for i := range x.series {
		require.NoError(x, indexWriter.AddSymbol(oldSeries(i).Get("series")))
	}
	require.NoError(x, errors.Join(indexWriter.AddSymbol("__name__"), indexWriter.AddSymbol("old"), indexWriter.AddSymbol("series")))
	for i := range x.series {
		row := []chunks.Meta{c}
		require.NoError(x, chunkWriter.WriteChunks(row...))
		require.NoError(x, indexWriter.AddSeries(promstorage.SeriesRef(i), oldSeries(i), row...))
	}
	require.NoError(x, errors.Join(chunkWriter.Close(), indexWriter.Close(), blocks.WriteMeta(dir, m)))
	info, err := os.Stat(filepath.Join(dir, "index"))
	require.NoError(x, err)
	x.blockBytes = chunkBytes + info.Size()
	return dir
}

// attempt starts the nodes that are down, and calls run as a new command. It kills the command, or
// the victim, when kill is closed.
func (x *trial) attempt(run func(command) error, kill <-chan struct{}, limit time.Duration) error {
	x.findLiveDirs()
	x.restartStopped()
	host := x.net.Host("operator", "10.0.1.1")
	client := &http.Client{Transport: &http.Transport{
		DialContext: func(ctx context.Context, _, address string) (net.Conn, error) { return host.Dial(ctx, address) },
	}}
	ctx, cancel := context.WithCancel(x.Context())
	c := command{x, ctx, apiclient.Endpoint{URL: &url.URL{Scheme: "http", Host: x.victim.httpAddress()}, Client: client}}
	var err error
	done := make(chan struct{})
	go func() {
		defer close(done)
		err = run(c)
	}()
	interruption := x.supervise(done, kill, limit)
	host.Kill()
	cancel()
	<-done
	if interruption != nil && err != nil && !errors.Is(interruption, errTrialKilled) {
		return fmt.Errorf("%w: %w", interruption, err)
	}
	return cmp.Or(interruption, err)
}

// supervise waits for done, or returns why it has stopped waiting.
func (x *trial) supervise(done, kill <-chan struct{}, limit time.Duration) error {
	timeout := time.After(limit)
	for {
		select {
		case <-done:
			return nil
		case <-timeout:
			return fmt.Errorf("not finished after %s", limit)
		case <-kill:
			if x.op.killsNode {
				x.victim.kill(false)
				x.findLiveDirs()
			}
			return errTrialKilled
		case <-time.After(x.awake):
			if x.stretch > 1 && x.meter.isBusy() {
				skipTo(time.Now().Add((x.stretch - 1) * x.awake))
			}
		}
	}
}

func (x *trial) findLiveDirs() {
	var dirs []string
	for _, m := range x.machines {
		dirs = append(dirs, m.dir)
	}
	x.live.Store(&dirs)
}

// do runs a command that is part of the preparation.
func (x *trial) do(run func(command) error) {
	x.Helper()
	require.NoError(x, x.attempt(run, nil, trialSlack), "preparation")
}

// measure runs the operation once, and checks its outcome. It must take at least the expected time.
func (x *trial) measure(latency, expected time.Duration) cost {
	x.meter.reset(latency / x.stretch)
	start := time.Now()
	err := x.attempt(x.op.run, nil, 3*expected+trialSlack)
	used, elapsed := x.meter.total(), time.Since(start)
	x.Logf("%d blocks, %s per read: %d bytes and %d requests in %s", x.blocks, latency, used.bytes, used.requests, elapsed.Round(time.Second))
	require.NoError(x, err)
	require.GreaterOrEqual(x, elapsed, expected, "the reads were too fast")
	x.checkOutcome()
	return used
}

func (x *trial) checkOutcome() {
	x.meter.reset(0)
	if x.op.check != nil {
		x.op.check(x)
	}
}

// open connects the command to a bucket. A killed command cannot clean up there.
func (c command) open(b objstore.Bucket) objstore.Bucket {
	return bucket.TimeoutBucket{Bucket: meteredBucket{b, &c.meter, func() bool { return c.ctx.Err() != nil }}}
}

// await waits until the victim's process has no more reason to wait.
func (c command) await(pending func(*process) error) error {
	for interval := 100 * time.Millisecond; ; interval = min(interval+interval/10, time.Minute) {
		err := c.victim.use(pending)
		if err == nil || c.ctx.Err() != nil {
			return err
		}
		pause(c.ctx, interval)
	}
}

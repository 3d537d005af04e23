// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package compare

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/deucaliondb/deucalion/test/bench"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// Node metrics that the catch-up benchmark reads.
const (
	blocksBytesMetric   = "deucalion_storage_blocks_bytes"
	frozenMetric        = "deucalion_storage_frozen_memtables"
	fetchedMetric       = "deucalion_raft_catchup_fetched_bytes_total"
	keptMetric          = "deucalion_raft_catchup_kept_bytes_total"
	installsMetric      = "deucalion_raft_snapshot_installs_total"
	appliedMetric       = "deucalion_raft_applied_index"
	firstLogMetric      = "deucalion_raft_first_log_index"
	snapshotIndexMetric = "deucalion_raft_snapshot_index"
)

const (
	filledSpan = 6 * time.Hour // Time range of the data written before the first fault.
	missedSpan = time.Hour     // Time range of the data that the first node misses.
	// sampleBytes is the size of a random sample in a block, including its share of the index.
	sampleBytes = 8.2
	// defaultLog is the default of --raft.trailing-log-bytes. logFlags lowers it for small loads.
	defaultLog = 64 << 20
	// settleTimeout limits each wait for the nodes.
	settleTimeout = 30 * time.Minute
)

var (
	// errUnequal is returned when the consistency check fails.
	errUnequal = errors.New("nodes have different data")
	// errNoSnapshotInstall is returned when a node needed no snapshot, so there was nothing to
	// measure.
	errNoSnapshotInstall = errors.New("node caught up from the Raft log instead of a snapshot")
	errWait              = errors.New("still waiting")
	errSmall             = errors.New("blocks did not reach the requested size")
)

// CatchUpOptions configures CatchUp.
type CatchUpOptions struct {
	Bin   string
	Dir   string        // Parent of the data directories, which are kept for inspection.
	Flags []string      // Extra flags for each node.
	Size  int64         // Initial size of each node's blocks, in bytes.
	Load  bench.Options // Write options. The number of series and samples is derived from Size.
	Out   io.Writer
}

// catchUpResult is one row of the result table.
type catchUpResult struct {
	name                   string
	offered, fetched, kept int64
	ready, applied         time.Duration
}

// CatchUp fills a three-node cluster and measures two snapshot catch-ups: of a follower that missed
// an hour of data that is no longer in the Raft log, and of a follower with an empty disk.
func CatchUp(ctx context.Context, o CatchUpOptions) error {
	c, err := local.NewCluster(local.ClusterOptions{Bin: o.Bin, Dir: o.Dir, Flags: append(o.logFlags(), o.Flags...)})
	if err != nil {
		return err
	}
	defer c.Close()
	b := &catchUpBench{CatchUpOptions: o, cluster: c}
	if b.leader, err = startCluster(ctx, c); err != nil {
		return err
	}
	if err := b.fill(ctx); err != nil {
		return err
	}
	missed, err := b.missedAnHour(ctx)
	if err != nil {
		return fmt.Errorf("%s: %w", missed.name, err)
	}
	wiped, err := b.wiped(ctx)
	if err != nil {
		return fmt.Errorf("%s: %w", wiped.name, err)
	}
	printCatchUpResults(o.Out, missed, wiped)
	return b.digest(ctx)
}

// logFlags returns flags that limit the Raft log, so that an hour of the load does not fit in it.
// Without an explicit limit, the nodes would keep that hour for the node that is down.
func (o *CatchUpOptions) logFlags() []string {
	bytes := min(o.Size/32, defaultLog)
	return []string{
		fmt.Sprintf("--raft.snapshot-log-bytes=%dB", bytes), fmt.Sprintf("--raft.trailing-log-bytes=%dB", bytes),
		fmt.Sprintf("--raft.log-segment-bytes=%dB", max(bytes, 1<<20)),
	}
}

type catchUpBench struct {
	CatchUpOptions
	cluster *local.Cluster
	leader  *local.Server
	next    time.Time // Timestamp of the next sample.
}

// fill writes samples until the leader's blocks reach the requested size.
func (b *catchUpBench) fill(ctx context.Context) error {
	rounds := float64(filledSpan / b.Load.Interval)
	b.Load.Series = max(1, int(float64(b.Size)/sampleBytes/rounds))
	// The log keeps a minimum number of entries regardless of their size, so an hour of data must
	// produce many more entries than that.
	b.Load.Batch = min(b.Load.Batch, max(1, b.Load.Series/4))
	b.Load.Duration = 0
	// Align to a six-hour block range, so that the initial blocks are complete and are not
	// compacted with later data.
	b.next = time.Now().Add(-2 * filledSpan).Truncate(filledSpan)
	fmt.Fprintf(b.Out, "filling         %d series for %s\n", b.Load.Series, filledSpan)
	if err := b.load(ctx, filledSpan); err != nil {
		return err
	}
	for {
		if err := b.settle(ctx); err != nil {
			return err
		}
		m, err := fetchMetrics(ctx, b.leader)
		if err != nil {
			return err
		}
		fmt.Fprintf(b.Out, "blocks          %.1f MiB\n", bench.MiB(int64(m.Sum(blocksBytesMetric))))
		switch {
		case m.Sum(blocksBytesMetric) >= float64(b.Size):
			return nil
		case time.Until(b.next) > -2*missedSpan:
			return errSmall
		}
		if err := b.load(ctx, 20*b.Load.Interval); err != nil {
			return err
		}
	}
}

// load writes samples that cover the next span of time.
func (b *catchUpBench) load(ctx context.Context, span time.Duration) error {
	o := b.Load
	o.URLs = []string{"http://" + b.leader.Addr + "/api/v1/write"}
	o.Start, o.Rounds = b.next, int(span/o.Interval)
	o.Seed = uint64(o.Start.UnixMilli())
	b.next = o.Start.Add(time.Duration(o.Rounds) * o.Interval)
	report, err := bench.Run(ctx, o)
	if err != nil {
		return err
	}
	fmt.Fprint(b.Out, report)
	return ctx.Err()
}

// settle updates b.leader, and waits until the running nodes have applied all entries and flushed
// all frozen memtables.
func (b *catchUpBench) settle(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, settleTimeout)
	defer cancel()
	var err error
	if b.leader, err = b.cluster.Leader(ctx); err != nil {
		return err
	}
	for _, n := range b.cluster.Nodes {
		if n.Running() {
			if err := errors.Join(b.waitApplied(ctx, n), waitFlushed(ctx, n)); err != nil {
				return err
			}
		}
	}
	return nil
}

// waitApplied waits until n has applied all committed entries.
func (b *catchUpBench) waitApplied(ctx context.Context, n *local.Server) error {
	c := b.leader.Client()
	defer c.Close()
	return await(ctx, n.Name+" to apply all entries", func() (bool, error) {
		var data struct {
			Nodes []struct {
				ID      string `json:"id"`
				Role    string `json:"role"`
				Applied uint64 `json:"applied_index"`
				Lag     uint64 `json:"lag"`
			} `json:"nodes"`
		}
		if err := c.Data(ctx, "/api/v1/cluster", nil, &data); err != nil {
			return false, err
		}
		for _, x := range data.Nodes {
			if x.ID == n.Name {
				return x.Role != "unreachable" && x.Applied > 0 && x.Lag == 0, nil
			}
		}
		return false, nil
	})
}

// waitFlushed waits until n has no frozen memtables.
func waitFlushed(ctx context.Context, n *local.Server) error {
	return await(ctx, n.Name+" to flush", func() (bool, error) {
		m, err := fetchMetrics(ctx, n)
		return err == nil && m.Sum(frozenMetric) == 0, err
	})
}

// await polls f until it returns true. An error from f is reported only if ctx expires.
func await(ctx context.Context, what string, f func() (bool, error)) error {
	return local.Poll(ctx, func(context.Context) error {
		if ok, err := f(); !ok {
			return errors.Join(fmt.Errorf("%w: %s", errWait, what), err)
		}
		return nil
	})
}

// missedAnHour kills a follower, writes until the leader has truncated the entries that the
// follower needs, and measures the follower's catch-up.
func (b *catchUpBench) missedAnHour(ctx context.Context) (catchUpResult, error) {
	row := catchUpResult{name: "missed " + missedSpan.String()}
	n := b.cluster.Followers(b.leader)[0]
	m, err := fetchMetrics(ctx, n)
	if err != nil {
		return row, err
	}
	if err := n.Kill(); err != nil {
		return row, err
	}
	if err := b.load(ctx, missedSpan); err != nil {
		return row, err
	}
	if err := b.settle(ctx); err != nil {
		return row, err
	}
	if err := b.waitLogTruncated(ctx, m.Sum(appliedMetric)); err != nil {
		return row, err
	}
	return b.measure(ctx, row, n)
}

// waitLogTruncated waits until the leader has a snapshot beyond index and has truncated the log
// entry that follows index.
func (b *catchUpBench) waitLogTruncated(ctx context.Context, index float64) error {
	ctx, cancel := context.WithTimeout(ctx, settleTimeout)
	defer cancel()
	return await(ctx, "the leader to truncate its log", func() (bool, error) {
		m, err := fetchMetrics(ctx, b.leader)
		return err == nil && m.Sum(firstLogMetric) > index+1 && m.Sum(snapshotIndexMetric) > index, err
	})
}

// wiped kills a follower and measures its catch-up from an empty data directory.
func (b *catchUpBench) wiped(ctx context.Context) (catchUpResult, error) {
	row := catchUpResult{name: "empty disk"}
	if err := b.settle(ctx); err != nil {
		return row, err
	}
	n := b.cluster.Followers(b.leader)[1]
	if err := n.Kill(); err != nil {
		return row, err
	}
	if err := errors.Join(os.RemoveAll(n.Dir), os.MkdirAll(n.Dir, 0o755)); err != nil {
		return row, err
	}
	return b.measure(ctx, row, n)
}

// measure starts n and measures its catch-up.
func (b *catchUpBench) measure(ctx context.Context, row catchUpResult, n *local.Server) (catchUpResult, error) {
	ctx, cancel := context.WithTimeout(ctx, settleTimeout)
	defer cancel()
	var err error
	if row.offered, err = newestSnapshot(b.leader); err != nil {
		return row, err
	}
	fmt.Fprintf(b.Out, "starting        %s: %s\n", n.Name, row.name)
	start := time.Now()
	if err := n.Start(); err != nil {
		return row, err
	}
	if err := waitServing(ctx, n); err != nil {
		return row, err
	}
	row.ready = time.Since(start)
	if err := b.waitApplied(ctx, n); err != nil {
		return row, err
	}
	row.applied = time.Since(start)
	m, err := fetchMetrics(ctx, n)
	if err != nil {
		return row, err
	}
	if m.Sum(installsMetric) == 0 {
		return row, errNoSnapshotInstall
	}
	row.fetched, row.kept = int64(m.Sum(fetchedMetric)), int64(m.Sum(keptMetric))
	return row, nil
}

// newestSnapshot returns the size in bytes of n's newest Raft snapshot.
func newestSnapshot(n *local.Server) (int64, error) {
	dirs, err := filepath.Glob(filepath.Join(n.Dir, "snapshots-raft", "*-*-*", "data"))
	if err != nil {
		return 0, err
	}
	newest, index := "", uint64(0)
	for _, dir := range dirs {
		var term, i, msec uint64
		if _, err := fmt.Sscanf(filepath.Base(filepath.Dir(dir)), "%d-%d-%d", &term, &i, &msec); err == nil && i >= index {
			newest, index = dir, i
		}
	}
	d, err := bench.ReadDisk(newest)
	return d.Apparent, err
}

func printCatchUpResults(w io.Writer, rows ...catchUpResult) {
	fmt.Fprintf(w, "\n%-16s %12s %12s %12s %10s %10s %10s\n", "node", "snapshot MiB", "fetched MiB", "reused MiB", "fetched %", "ready s", "lag 0 s")
	for _, r := range rows {
		fmt.Fprintf(w, "%-16s %12.1f %12.1f %12.1f %10.1f %10.1f %10.1f\n", r.name, bench.MiB(r.offered), bench.MiB(r.fetched), bench.MiB(r.kept),
			100*float64(r.fetched)/float64(max(r.offered, 1)), r.ready.Seconds(), r.applied.Seconds())
	}
}

// digest runs a consistency check and returns an error unless all nodes have the same data.
func (b *catchUpBench) digest(ctx context.Context) error {
	c := b.leader.Client()
	defer c.Close()
	c.HTTP.Timeout = settleTimeout
	start := time.Now()
	d, err := c.Digest(ctx)
	if err != nil {
		return err
	}
	samples := make([]string, len(d.Nodes))
	for i, n := range d.Nodes {
		samples[i] = fmt.Sprintf("%s %d", n.ID, n.Samples())
	}
	fmt.Fprintf(b.Out, "\ndigest          %s at log index %d; samples: %s; %.1f s\n",
		d.Result, d.Index, strings.Join(samples, ", "), time.Since(start).Seconds())
	if d.Result != "equal" {
		return fmt.Errorf("%w: %s: %s", errUnequal, d.Result, strings.Join(d.Differing, ", "))
	}
	return nil
}

// waitServing waits until n serves queries. On a wiped node, /-/ready also waits for the fixed delay
// before the node votes again, which would hide the duration of the catch-up.
func waitServing(ctx context.Context, n *local.Server) error {
	c := n.Client()
	defer c.Close()
	return local.Poll(ctx, func(ctx context.Context) error {
		resp, err := c.Do(ctx, http.MethodGet, "/api/v1/query?query=1", nil, nil)
		if err != nil {
			return err
		}
		return resp.Err()
	})
}

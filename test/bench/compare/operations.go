// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package compare

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"github.com/deucaliondb/deucalion/cluster/imports"
	apiclient "github.com/deucaliondb/deucalion/history/client"
	"github.com/deucaliondb/deucalion/test/bench"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

const (
	operationBlocks = 20
	blockSpan       = 2 * time.Hour
)

var errUninterrupted = errors.New("the command ended before it could be killed; raise --size")

// Operations imports blocks of the given total size into three nodes. It then measures a start, a
// node's replacement, two backups, a restore into a new cluster and a cleanup. The replacement, the
// first backup and the restore are killed halfway and repeated. It needs four times size on disk.
func Operations(ctx context.Context, o Options, size int64) error {
	b := &operationsBench{Options: o, repository: filepath.Join(o.Dir, "backups")}
	defer func() { _ = b.removeCluster() }() // The run is over.
	if err := b.replaceCluster(ctx); err != nil {
		return err
	}
	if err := b.fill(ctx, size); err != nil {
		return err
	}
	fmt.Fprintf(b.Out, "%.0f MiB of blocks with %d series and %d samples\n\n", bench.MiB(b.bytes), b.series, b.samples)
	fmt.Fprint(b.Out, "| Operation | Seconds | MiB/s | CPU seconds of all processes |\n|---|--:|--:|--:|\n")
	for _, step := range []struct {
		name         string
		prepare, run func(context.Context) error
	}{
		{"Start", b.restartAll, b.startFollower},
		{"Replace a node, killed once", b.wipeFollower, b.catchUp},
		{"First backup, killed once", b.findRoles, b.firstBackup},
		{"Next backup, without new samples", b.findRoles, b.nextBackup},
		{"Restore, killed once", b.replaceCluster, b.restore},
		{"Cleanup on two nodes", b.deleteSeries, b.clean},
	} {
		if err := step.prepare(ctx); err != nil {
			return fmt.Errorf("prepare %q: %w", step.name, err)
		}
		start, cpuBefore := time.Now(), b.cpu()
		if err := step.run(ctx); err != nil {
			return fmt.Errorf("%s: %w", step.name, err)
		}
		seconds, cpu := time.Since(start).Seconds(), b.cpu()-cpuBefore
		fmt.Fprintf(b.Out, "| %s | %.1f | %.0f | %.1f |\n", step.name, seconds, bench.MiB(b.bytes)/seconds, cpu.Seconds())
	}
	return nil
}

type operationsBench struct {
	Options
	repository       string
	cluster          *local.Cluster
	leader, follower *local.Server

	series         int
	bytes, samples int64
}

// cpu returns the CPU time of the running nodes, and of all child processes that have ended.
func (b *operationsBench) cpu() time.Duration {
	var ended syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_CHILDREN, &ended) // It only fails for invalid arguments.
	total := time.Duration(ended.Utime.Nano() + ended.Stime.Nano())
	for _, n := range b.cluster.Nodes {
		if n.Running() {
			used, _ := bench.CPUTime(n.PID()) // A node that has just ended fails the next step.
			total += used
		}
	}
	return total
}

func (b *operationsBench) removeCluster() error {
	if b.cluster == nil {
		return nil
	}
	err := b.cluster.Close()
	for _, n := range b.cluster.Nodes {
		err = errors.Join(err, os.RemoveAll(n.Dir))
	}
	b.cluster = nil
	return err
}

// replaceCluster starts an empty cluster. Its nodes do not compact, so that a step does not pay for
// the one before, and they keep little of their log, so that an empty node needs a snapshot.
func (b *operationsBench) replaceCluster(ctx context.Context) (err error) {
	if err := b.removeCluster(); err != nil {
		return err
	}
	flags := append([]string{"--storage.tsdb.max-block-duration=2h", "--raft.snapshot-log-bytes=64KiB", "--raft.trailing-log-bytes=1B"}, b.Flags...)
	if b.cluster, err = local.NewCluster(local.ClusterOptions{Bin: b.Bin, Dir: b.Dir, Flags: flags}); err != nil {
		return err
	}
	b.leader, err = startCluster(ctx, b.cluster)
	return err
}

func (b *operationsBench) findRoles(ctx context.Context) (err error) {
	if b.leader, err = b.cluster.Leader(ctx); err == nil {
		b.follower = b.cluster.Followers(b.leader)[0]
	}
	return err
}

func (b *operationsBench) fill(ctx context.Context, size int64) error {
	b.series = int(size / operationBlocks / randomSeriesBytes)
	end := time.Now().Truncate(blockSpan)
	for age := operationBlocks; age > 0; age-- {
		dir, samples, err := writeRandomBlock(ctx, b.Dir, end.Add(-time.Duration(age)*blockSpan), b.series)
		if err != nil {
			return err
		}
		b.bytes, b.samples = b.bytes+sizeOf(dir), b.samples+samples
		_, err = apiclient.Import(ctx, apiclient.Endpoint{URL: &url.URL{Scheme: "http", Host: b.leader.Addr}}, []string{dir}, apiclient.ImportOptions{Dedup: imports.DedupNever}, func(int64) {})
		if err := errors.Join(err, os.RemoveAll(dir)); err != nil {
			return err
		}
	}
	// The log keeps a minimum number of entries, however small its limit is.
	load := bench.Defaults()
	load.URLs, load.Start = []string{"http://" + b.leader.Addr + "/api/v1/write"}, end
	load.Series, load.Batch, load.Senders, load.Rounds, load.Duration = 2000, 1, 1, 1, 0
	_, err := bench.Run(ctx, load)
	return err
}

// restartAll gives every node a Raft snapshot of the blocks, and leaves a follower stopped.
func (b *operationsBench) restartAll(ctx context.Context) error {
	for _, n := range b.cluster.Nodes {
		if err := errors.Join(n.Stop(), n.Start(), n.WaitReady(ctx)); err != nil {
			return err
		}
	}
	if err := b.findRoles(ctx); err != nil {
		return err
	}
	return b.follower.Stop()
}

func (b *operationsBench) startFollower(ctx context.Context) error {
	if err := b.follower.Start(); err != nil {
		return err
	}
	return waitServing(ctx, b.follower)
}

func (b *operationsBench) wipeFollower(context.Context) error {
	return errors.Join(b.follower.Kill(), os.RemoveAll(b.follower.Dir), os.Mkdir(b.follower.Dir, 0o755))
}

func (b *operationsBench) catchUp(ctx context.Context) error {
	if err := b.follower.Start(); err != nil {
		return err
	}
	if err := b.killHalfway(ctx, b.follower.Process(), b.follower.Dir); err != nil {
		return err
	}
	if err := b.startFollower(ctx); err != nil {
		return err
	}
	m, err := fetchMetrics(ctx, b.follower)
	if err == nil && m.Sum(installsMetric) == 0 {
		return errNoSnapshotInstall
	}
	return err
}

// killHalfway sends SIGKILL to p once dir holds half of the blocks.
func (b *operationsBench) killHalfway(ctx context.Context, p *local.Process, dir string) error {
	for sizeOf(dir) < b.bytes/2 {
		select {
		case <-ctx.Done():
			return errors.Join(ctx.Err(), p.Kill())
		case <-p.Done():
			return errUninterrupted
		case <-time.After(250 * time.Millisecond):
		}
	}
	return p.Kill()
}

// sizeOf returns the size of the files in dir. It may miss those that are being renamed.
func sizeOf(dir string) int64 {
	d, _ := bench.ReadDisk(dir)
	return d.Apparent
}

// command runs a command of deucalion. If it writes to the directory target, it is first run up to
// the half and killed.
func (b *operationsBench) command(ctx context.Context, target string, args ...string) error {
	args = append(args, "--url="+b.leader.Addr, "--temp-dir="+b.Dir)
	log := filepath.Join(b.Dir, args[0]+".log")
	p, err := local.StartProcess(b.Bin, args, log)
	if err == nil && target != "" {
		if err = b.killHalfway(ctx, p, target); err == nil {
			p, err = local.StartProcess(b.Bin, args, log)
		}
	}
	if err == nil {
		defer context.AfterFunc(ctx, func() { _ = p.Kill() })() // Exited reports the outcome.
		<-p.Done()
		_, err = p.Exited()
	}
	if err != nil {
		return withLog(err, &local.Server{Name: args[0], Log: log})
	}
	return nil
}

func (b *operationsBench) firstBackup(ctx context.Context) error {
	return b.command(ctx, b.repository, "backup", "--to="+b.repository)
}

func (b *operationsBench) nextBackup(ctx context.Context) error {
	return b.command(ctx, "", "backup", "--to="+b.repository)
}

func (b *operationsBench) restore(ctx context.Context) error {
	return b.command(ctx, b.leader.Dir, "restore", "--from="+b.repository)
}

// deleteSeries deletes one series from every block. It first removes the backups and one node,
// because the Raft snapshots keep the old blocks on disk until the cleanup ends.
func (b *operationsBench) deleteSeries(ctx context.Context) error {
	if err := b.findRoles(ctx); err != nil {
		return err
	}
	if err := errors.Join(b.wipeFollower(ctx), os.RemoveAll(b.repository)); err != nil {
		return err
	}
	return b.post(ctx, "delete_series", url.Values{"match[]": {randomSeries(0).String()}})
}

func (b *operationsBench) clean(ctx context.Context) error {
	return b.post(ctx, "clean_tombstones", nil)
}

func (b *operationsBench) post(ctx context.Context, call string, form url.Values) error {
	base := &url.URL{Scheme: "http", Host: b.leader.Addr, RawQuery: form.Encode()}
	resp, err := apiclient.Do(ctx, apiclient.Endpoint{URL: base}, http.MethodPost, "api/v1/admin/tsdb/"+call, nil, nil)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode/100 != 2 {
		return apiclient.ResponseError(resp)
	}
	return nil
}

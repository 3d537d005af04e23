// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package compare

import (
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"time"

	"github.com/prometheus/prometheus/prompb"
	"golang.org/x/sync/errgroup"

	"github.com/deucaliondb/deucalion/test/bench/shapes"
	"github.com/deucaliondb/deucalion/test/framework/cgroup"
	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

const (
	// probePause is the time between the answer to one probing write and the next write.
	probePause = 100 * time.Millisecond
	// upInterval is how often the targets that are up are counted.
	upInterval = 2 * time.Second
)

// startRun is one run of ColdStart on one side.
type startRun struct {
	shapeRun
	cores    float64
	patience time.Duration
	site     *shapes.Site
	side     side
	figures  startResult

	memoryMiB int                              // The memory limit of each server, or 0.
	onFigure  func(name string, value float64) // May be nil.
	restarted time.Time                        // When a server was last started again.
}

func newStartRun(o ColdStartOptions, dir string) *startRun {
	r := &startRun{cores: o.Cores, patience: o.Patience}
	r.opts, r.shape, r.dir = ShapeOptions{Options: o.Options}, shapes.Large(o.Series), dir
	for f := range r.figures {
		r.figures[f] = math.NaN()
	}
	return r
}

// run measures a cluster of bin, or Prometheus if bin is empty. The caller must call close.
func (r *startRun) run(ctx context.Context, bin string, startOnly bool) error {
	if startOnly {
		return r.runSteps(ctx, bin, r.startAll, r.firstScrapes)
	}
	return r.runSteps(ctx, bin, r.startAll, r.firstScrapes, r.steadyState, r.kill, r.restartGracefully)
}

func (r *startRun) runSteps(ctx context.Context, bin string, steps ...func(context.Context) error) error {
	if err := errors.Join(ctx.Err(), os.MkdirAll(r.dir, 0o755)); err != nil {
		return err
	}
	r.cleanups = append(r.cleanups, func() error { return os.RemoveAll(r.dir) })
	site, err := r.shape.Open(r.dir)
	if err != nil {
		return err
	}
	r.site, r.cleanups = site, append(r.cleanups, site.Close)
	if err := r.prepare(&r.side, site, "servers", bin); err != nil {
		return err
	}
	for _, step := range steps {
		if err := step(ctx); err != nil {
			return err
		}
	}
	return nil
}

func (r *startRun) record(f startFigure, value float64) {
	r.figures[f] = value
	r.report(startFigureNames[f], value)
}

func (r *startRun) report(name string, value float64) {
	fmt.Fprintf(r.opts.Out, "%-46s %s\n", name, figure(value))
	if r.onFigure != nil {
		r.onFigure(name, value)
	}
}

// startAll starts each server under a quota of its own, and waits until all are ready.
func (r *startRun) startAll(ctx context.Context) error {
	r.began = time.Now()
	for _, s := range r.side.servers {
		if err := r.limit(s.Server); err != nil {
			return fmt.Errorf("--cores and --memory need the permission to create cgroups: %w", err)
		}
		if err := s.Start(); err != nil {
			return err
		}
	}
	for _, s := range r.side.servers {
		if err := r.awaitReady(ctx, s.Server); err != nil {
			return err
		}
	}
	return nil
}

// limit puts s under the CPU quota or the memory limit, if there is one. No command sets both.
func (r *startRun) limit(s *local.Server) (err error) {
	var group *cgroup.Group
	switch {
	case r.cores > 0:
		group, err = cgroup.WithCPU(int(math.Round(r.cores * 1000)))
	case r.memoryMiB > 0:
		group, err = cgroup.WithMemory(r.memoryMiB)
	}
	if group != nil && err == nil {
		s.Wrap(group.Command()...)
		r.cleanups = append(r.cleanups, group.Remove, s.Kill) // They run backward.
	}
	return err
}

func (r *startRun) awaitReady(ctx context.Context, s *local.Server) error {
	ctx, cancel := context.WithTimeout(ctx, r.patience)
	defer cancel()
	if err := s.WaitReady(ctx); err != nil {
		return withLog(err, s)
	}
	return nil
}

// firstScrapes waits until all targets are up, and probes the writes meanwhile.
func (r *startRun) firstScrapes(ctx context.Context) error {
	ctx, cancel := context.WithDeadline(ctx, r.began.Add(r.patience))
	defer cancel()
	longestWait := make(chan time.Duration, 1)
	go func() { longestWait <- r.probeWrites(ctx) }()
	err := r.awaitTargets(ctx, "sum(up)")
	if err == nil {
		r.record(allUpSeconds, time.Since(r.began).Seconds())
	}
	cancel()
	r.record(writeWaitSeconds, (<-longestWait).Seconds())
	return err
}

// awaitTargets waits until the query count returns the number of targets.
func (r *startRun) awaitTargets(ctx context.Context, count string) error {
	first := r.side.servers[0]
	c := first.Client()
	defer c.Close()
	last := errors.New("no query has finished")
	for sleep(ctx, upInterval) == nil {
		err := c.Expect(ctx, count, float64(r.shape.Targets()))
		if err == nil {
			return nil
		}
		if ctx.Err() == nil {
			last = err
		}
	}
	return withLog(fmt.Errorf("not all targets are up after %s: %w", time.Since(r.began).Round(time.Second), last), first.Server)
}

// probeWrites writes a sample to each server in turn until ctx is done. It returns the longest time
// without an acknowledgment, so rejected writes count as waiting.
func (r *startRun) probeWrites(ctx context.Context) (longest time.Duration) {
	var clients []*client.Client
	for _, s := range r.side.servers {
		c := s.Client()
		defer c.Close()
		clients = append(clients, c)
	}
	since := time.Now()
	for i := 0; ctx.Err() == nil; i++ {
		err := clients[i%len(clients)].Write(ctx, []prompb.TimeSeries{{
			Labels: client.Labels("__name__", "probe"), Samples: []prompb.Sample{{Timestamp: time.Now().UnixMilli(), Value: 1}},
		}})
		longest = max(longest, time.Since(since))
		_ = sleep(ctx, probePause)
		if err == nil {
			since = time.Now()
		}
	}
	return longest
}

// steadyState measures the servers for two intervals. It first lets three pass, because a node sorts
// its new series and keeps the heap of its start for a minute.
func (r *startRun) steadyState(ctx context.Context) error {
	steady, err := r.measureSteady(ctx, 3*shapes.LargeInterval, 2*shapes.LargeInterval)
	if err != nil {
		return err
	}
	r.record(steadyCPUPercent, steady.total(cpuPercent))
	r.record(steadyResidentMiB, steady.total(residentMiB))
	return nil
}

func (r *startRun) measureSteady(ctx context.Context, settle, d time.Duration) (steady sideResult, _ error) {
	if err := sleep(ctx, settle); err != nil {
		return steady, err
	}
	var all errgroup.Group
	for _, s := range r.side.servers {
		all.Go(func() error { return s.measure(ctx, d) })
	}
	err := all.Wait()
	for _, s := range r.side.servers {
		steady.costs = append(steady.costs, s.cost)
	}
	return steady, err
}

func (r *startRun) kill(ctx context.Context) error {
	_, ready, err := r.restartLeader(ctx, (*local.Server).Kill)
	if err != nil {
		return err
	}
	r.record(readyAfterKillSeconds, ready.Seconds())
	return sleep(ctx, 2*shapes.LargeInterval) // The targets return to the restarted server.
}

func (r *startRun) restartGracefully(ctx context.Context) error {
	// Server.Stop would allow only a minute.
	stopped, ready, err := r.restartLeader(ctx, func(s *local.Server) error { return s.Process().Stop(r.patience) })
	if err != nil {
		return err
	}
	r.record(stopSeconds, stopped.Seconds())
	r.record(readyAfterStopSeconds, ready.Seconds())
	return nil
}

// restartLeader returns how long the leader, or Prometheus, took to stop, and then to become ready.
func (r *startRun) restartLeader(ctx context.Context, stop func(*local.Server) error) (stopped, ready time.Duration, _ error) {
	leader, err := r.side.leader(ctx)
	if err != nil {
		return 0, 0, err
	}
	s, began := r.side.servers[leader].Server, time.Now()
	if err := stop(s); err != nil {
		return 0, 0, withLog(err, s)
	}
	stopped, r.restarted = time.Since(began), time.Now()
	if err := s.Start(); err != nil {
		return 0, 0, err
	}
	err = r.awaitReady(ctx, s)
	return stopped, time.Since(began) - stopped, err
}

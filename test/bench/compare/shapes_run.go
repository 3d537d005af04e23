// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package compare

import (
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/deucaliondb/deucalion/test/bench"
	"github.com/deucaliondb/deucalion/test/bench/shapes"
	"github.com/deucaliondb/deucalion/test/framework/local"
	"github.com/deucaliondb/deucalion/test/testkit/freeport"
)

const (
	// usageInterval is the time between two readings of the memory usage.
	usageInterval = 2 * time.Second
	// maxProfileTime keeps the request for a CPU profile within the timeout of the client.
	maxProfileTime = 90 * time.Second
)

// Positions in the sides of a run. The last two are optional.
const (
	referenceSide = iota // Prometheus or the baseline.
	ourSide
	secondSide
	victoriaSide
	sideCount
)

var sideLabels = [sideCount]string{"reference", "deucalion", "second", "victoria"}

// shapeRun is one run of a shape.
type shapeRun struct {
	opts  ShapeOptions
	shape shapes.Shape
	dir   string
	nodes int      // Of each cluster. 0 means three.
	flags []string // For the servers of all sides but VictoriaMetrics.

	sides    [sideCount]side
	began    time.Time
	cleanups []func() error
}

// side is a single server or a cluster. It has no servers if it does not take part in the run.
type side struct {
	cluster  *local.Cluster   // Nil for a single server.
	servers  []*meteredServer // The leader is the first.
	receiver *shapes.Receiver
	work     work
}

type meteredServer struct {
	*local.Server
	volume *bench.Volume // Nil if disk writes are not measured.
	cost   serverCost
}

// start returns when all servers are ready. The caller must call close, even after an error.
func (r *shapeRun) start(ctx context.Context) error {
	r.cleanups = append(r.cleanups, func() error { return os.RemoveAll(r.dir) })
	site, err := r.shape.Open(r.dir)
	if err != nil {
		return err
	}
	r.cleanups = append(r.cleanups, site.Close)
	bins := []string{referenceSide: r.opts.Baseline, ourSide: r.opts.Bin}
	if r.opts.SecondBin != "" {
		bins = append(bins, r.opts.SecondBin)
	}
	for i, bin := range bins {
		if err := r.prepare(&r.sides[i], site, fmt.Sprint("side-", i), bin); err != nil {
			return err
		}
	}
	if r.opts.Victoria != "" && r.shape.Victoria {
		if err := r.prepareVictoria(&r.sides[victoriaSide], site); err != nil {
			return err
		}
	}
	for _, s := range r.servers() {
		if err := s.Start(); err != nil {
			return err
		}
	}
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	for _, s := range r.servers() {
		if err := s.WaitReady(ctx); err != nil {
			return withLog(err, s.Server)
		}
	}
	return nil
}

// prepare sets up a stock Prometheus if bin is empty, and otherwise a cluster.
func (r *shapeRun) prepare(s *side, site *shapes.Site, name, bin string) error {
	config, receiver, err := site.Configure(name)
	if err != nil {
		return err
	}
	s.receiver = receiver
	dir, flags := filepath.Join(r.dir, name), append([]string{"--config.file=" + config}, r.flags...)
	if bin == "" {
		var ports freeport.Ports
		r.cleanups = append(r.cleanups, func() error { ports.Release(); return nil })
		stock, err := local.NewProgram(r.opts.Stock, r.dir, &ports, func(addr string) []string {
			return append(flags, "--storage.tsdb.path="+dir, "--web.listen-address="+addr, "--web.enable-remote-write-receiver")
		})
		if err != nil {
			return err
		}
		stock.Dir = dir
		return r.addServers(s, stock)
	}
	s.cluster, err = local.NewCluster(local.ClusterOptions{Bin: bin, Dir: dir, Nodes: r.nodes, NoAdminAPI: true, Flags: append(flags, r.opts.Flags...)})
	if err != nil {
		return err
	}
	r.cleanups = append(r.cleanups, s.cluster.Close)
	return r.addServers(s, s.cluster.Nodes...)
}

func (r *shapeRun) prepareVictoria(s *side, site *shapes.Site) error {
	config, receiver, err := site.Configure("victoria")
	if err != nil {
		return err
	}
	s.receiver = receiver
	// With its defaults, it would reject the sections for rules and responses of over 16 MiB, and
	// hide the newest samples from the check.
	server, stop, err := newVictoria(r.opts.Victoria, filepath.Join(r.dir, "victoria"), "-promscrape.config="+config,
		"-promscrape.config.strictParse=false", "-promscrape.maxScrapeSize=1GiB", "-search.latencyOffset=0s")
	if err != nil {
		return err
	}
	r.cleanups = append(r.cleanups, func() error { stop(); return nil })
	return r.addServers(s, server)
}

func (r *shapeRun) addServers(to *side, servers ...*local.Server) (err error) {
	for _, server := range servers {
		s := &meteredServer{Server: server}
		for i := range s.cost {
			s.cost[i] = math.NaN()
		}
		if r.opts.volumes {
			if s.volume, err = bench.MountVolume(s.Dir); err != nil {
				return err
			}
			r.cleanups = append(r.cleanups, s.volume.Close)
		}
		r.cleanups = append(r.cleanups, s.Kill)
		to.servers = append(to.servers, s)
	}
	return nil
}

func (r *shapeRun) close() (err error) {
	for _, cleanup := range slices.Backward(r.cleanups) {
		err = errors.Join(err, cleanup())
	}
	return err
}

func (r *shapeRun) servers() (all []*meteredServer) {
	for _, s := range r.sides {
		all = append(all, s.servers...)
	}
	return all
}

// measure records the cost of each server, and runs the senders of the shape meanwhile.
func (r *shapeRun) measure(ctx context.Context) error {
	all, ctx := errgroup.WithContext(ctx)
	if r.shape.Fleet.Senders > 0 {
		for _, s := range r.sides {
			if len(s.servers) == 0 {
				continue
			}
			servers := slices.Clone(s.servers) // measureServers reorders them.
			all.Go(func() error { return r.push(ctx, servers) })
		}
	}
	all.Go(func() error {
		if err := r.measureServers(ctx); err != nil || r.opts.Profiles == "" {
			return err
		}
		return r.profileNodes(ctx)
	})
	return all.Wait()
}

// measureServers waits for the warm-up, and then records the cost of each server.
func (r *shapeRun) measureServers(ctx context.Context) error {
	if err := sleep(ctx, r.opts.WarmUp); err != nil {
		return err
	}
	for _, s := range r.sides {
		if s.cluster == nil {
			continue
		}
		leader, err := s.leader(ctx)
		if err != nil {
			return err
		}
		s.servers[0], s.servers[leader] = s.servers[leader], s.servers[0]
	}
	r.began = time.Now()
	all, ctx := errgroup.WithContext(ctx)
	for _, s := range r.servers() {
		all.Go(func() error { return s.measure(ctx, r.opts.Duration) })
	}
	return all.Wait()
}

// profileTime returns the duration of the CPU profiles, or 0 if there are none.
func (o ShapeOptions) profileTime() time.Duration {
	if o.Profiles == "" {
		return 0
	}
	return min(o.Duration, maxProfileTime)
}

// profileNodes saves a CPU profile of each node. It follows the measurement, because profiling
// costs CPU time and memory that the peers would not spend.
func (r *shapeRun) profileNodes(ctx context.Context) error {
	nodes := map[string]*local.Server{}
	for i, s := range r.sides {
		if s.cluster == nil {
			continue
		}
		for k, role := range []string{"leader", "follower-1", "follower-2"} {
			nodes[sideLabels[i]+"-"+role] = s.servers[k].Server
		}
	}
	wait := profiles(ctx, filepath.Join(r.opts.Profiles, r.shape.Name), r.opts.profileTime(), nodes)
	return wait()
}

// leader returns the position of the current leader in s.servers.
func (s *side) leader(ctx context.Context) (int, error) {
	if s.cluster == nil {
		return 0, nil
	}
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	leader, err := s.cluster.Leader(ctx)
	return slices.IndexFunc(s.servers, func(m *meteredServer) bool { return m.Server == leader }), err
}

func (s *meteredServer) measure(ctx context.Context, d time.Duration) error {
	writtenBefore, flushesBefore, err := s.writes()
	if err != nil {
		return err
	}
	var history []bench.Usage
	began := time.Now()
	for {
		u, err := bench.ReadUsage(s.PID())
		if err != nil {
			return withLog(err, s.Server)
		}
		history = append(history, u)
		left := d - time.Since(began)
		if left <= 0 {
			break
		}
		if err := sleep(ctx, min(usageInterval, left)); err != nil {
			return err
		}
	}
	elapsed, last := time.Since(began), history[len(history)-1]
	written, flushes, err := s.writes()
	s.cost[cpuPercent] = 100 * (last.CPU - history[0].CPU).Seconds() / elapsed.Seconds()
	s.cost[residentMiB] = median(values(history, func(u bench.Usage) float64 { return bench.MiB(u.RSS) }))
	s.cost[anonymousMiB] = median(values(history, func(u bench.Usage) float64 { return bench.MiB(u.Anonymous) }))
	s.cost[peakMiB] = bench.MiB(last.Peak)
	s.cost[writtenMiBPerHour] = (written - writtenBefore) / (1 << 20) / elapsed.Hours()
	s.cost[flushesPerSecond] = (flushes - flushesBefore) / elapsed.Seconds()
	return err
}

func (s *meteredServer) writes() (written, flushes float64, err error) {
	if s.volume == nil {
		return math.NaN(), math.NaN(), nil
	}
	return s.volume.Writes()
}

func (r *shapeRun) result() shapeResult {
	var sides [sideCount]sideResult
	for i, s := range r.sides {
		sides[i].work = s.work
		for _, server := range s.servers {
			sides[i].costs = append(sides[i].costs, server.cost)
		}
	}
	return shapeResult{
		title: r.shape.Title, other: sides[referenceSide], ours: sides[ourSide], second: sides[secondSide], victoria: sides[victoriaSide],
	}
}

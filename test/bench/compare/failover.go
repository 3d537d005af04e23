// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package compare

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/prometheus/prompb"

	"github.com/deucaliondb/deucalion/test/bench"
	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/fake"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

const (
	failoverTargets        = 30
	failoverScrapeInterval = 5 * time.Second
	// writeAttempt limits each write, because one that was sent to a silent leader may hang.
	writeAttempt = 250 * time.Millisecond
	// readTimeout is the time after which a read counts as failed. It is shorter than an election
	// after a silent leader, so a read must not wait for one.
	readTimeout = 2 * time.Second
)

// leaderFaults are the ways to lose a leader. A paused process stands for a machine that has lost
// power or its network, because nothing closes its connections.
var leaderFaults = []struct {
	name   string
	inject func(*local.Server) error
}{
	{"Leader killed", (*local.Server).Kill},
	{"Leader paused", (*local.Server).Pause},
}

// failover is the outcome of one loss of the leader.
type failover struct {
	took             time.Duration // Until the next acknowledged write.
	reads            readCount     // On the survivors.
	survivors, moved scrapeCount   // Of the survivors' own targets, and of the leader's.
}

// Failover kills and pauses the leader of a scraping cluster o.Rounds times each, and prints what
// writers, readers and scrapes notice.
func Failover(ctx context.Context, o Options) error {
	if o.Rounds < 1 {
		return fmt.Errorf("%w: repeat must be positive", bench.ErrOptions)
	}
	dir := filepath.Join(o.Dir, "failover")
	defer os.RemoveAll(dir)
	targets := fake.NewTargets(100)
	defer targets.Close()
	configFile := filepath.Join(dir, "prometheus.yml")
	config := fmt.Sprintf("global: {scrape_interval: %s}\nscrape_configs: [%s]\n", failoverScrapeInterval, targets.ScrapeConfig("app", failoverTargets))
	if err := errors.Join(os.MkdirAll(dir, 0o755), os.WriteFile(configFile, []byte(config), 0o644)); err != nil {
		return err
	}
	c, err := local.NewCluster(local.ClusterOptions{Bin: o.Bin, Dir: dir, Flags: append([]string{"--config.file=" + configFile}, o.Flags...)})
	if err != nil {
		return err
	}
	defer c.Close()
	results := make([][]failover, len(leaderFaults))
	for i, fault := range leaderFaults {
		for range o.Rounds {
			f, err := failOver(ctx, c, fault.inject)
			if err != nil {
				return fmt.Errorf("%s: %w", fault.name, err)
			}
			fmt.Fprintf(o.Out, "%s: next write after %.2f s\n", fault.name, f.took.Seconds())
			results[i] = append(results[i], f)
		}
	}
	printFailovers(o, results)
	return nil
}

func printFailovers(o Options, results [][]failover) {
	headings := []string{fmt.Sprintf("%d failovers each", o.Rounds)}
	for _, fault := range leaderFaults {
		headings = append(headings, fault.name)
	}
	printHeadings(o.Out, headings...)
	row := func(name string, cell func([]failover) string) {
		fmt.Fprintf(o.Out, "| %s | %s |\n", name, strings.Join(values(results, cell), " | "))
	}
	share := func(name string, of func(failover) (part, total int)) {
		row(name, func(all []failover) string {
			var part, total int
			for _, f := range all {
				p, t := of(f)
				part, total = part+p, total+t
			}
			return fmt.Sprintf("%d of %d", part, total)
		})
	}
	row("Seconds until the next write, median and range", func(all []failover) string {
		seconds := values(all, func(f failover) float64 { return f.took.Seconds() })
		return fmt.Sprintf("%.2f (%.2f to %.2f)", median(seconds), slices.Min(seconds), slices.Max(seconds))
	})
	share("Lost scrapes of the survivors' targets", func(f failover) (int, int) { return f.survivors.lost, f.survivors.due })
	share("Lost scrapes of the leader's targets", func(f failover) (int, int) { return f.moved.lost, f.moved.due })
	share(fmt.Sprintf("Reads that fail or take over %s", readTimeout), func(f failover) (int, int) { return f.reads.failed, f.reads.total })
	row("Seconds of the slowest read", func(all []failover) string {
		return fmt.Sprintf("%.2f", slices.Max(values(all, func(f failover) float64 { return f.reads.slowest.Seconds() })))
	})
}

// failOver completes the cluster, injects a fault into its leader, and leaves that node stopped.
func failOver(ctx context.Context, c *local.Cluster, inject func(*local.Server) error) (f failover, err error) {
	ctx, cancel := context.WithTimeout(ctx, 2*readyTimeout)
	defer cancel()
	leader, err := startCluster(ctx, c)
	if err != nil {
		return f, err
	}
	var survivors []*client.Client
	for _, n := range c.Followers(leader) {
		survivors = append(survivors, n.Client())
		defer survivors[len(survivors)-1].Close()
	}
	owners, err := awaitStableOwners(ctx, survivors[0], len(c.Nodes))
	if err != nil {
		return f, err
	}
	if now, err := c.Leader(ctx); now != leader {
		return f, errors.Join(fmt.Errorf("%s has lost its leadership without a fault", leader.Name), err)
	}

	began := time.Now()
	if err := inject(leader); err != nil {
		return f, err
	}
	reading, stopReading := context.WithCancel(ctx)
	var reader sync.WaitGroup
	reader.Go(func() { f.reads = readUntilDone(reading, survivors) })
	err = awaitWrite(ctx, survivors[0])
	f.took = time.Since(began)
	if err == nil { // Let the targets move, and delayed scrapes commit.
		err = sleep(ctx, 2*failoverScrapeInterval)
	}
	stopReading()
	reader.Wait()
	if err != nil {
		return f, err
	}
	end := began.Add(f.took + failoverScrapeInterval)
	f.survivors, f.moved, err = countScrapes(ctx, survivors[0], owners, leader.Name, began, end)
	return f, errors.Join(err, leader.Kill())
}

func awaitWrite(ctx context.Context, c *client.Client) error {
	return local.Poll(ctx, func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, writeAttempt)
		defer cancel()
		return c.Write(ctx, []prompb.TimeSeries{{
			Labels: client.Labels("__name__", "probe"), Samples: []prompb.Sample{{Timestamp: time.Now().UnixMilli(), Value: 1}},
		}})
	})
}

type readCount struct {
	total, failed int
	slowest       time.Duration
}

// readUntilDone queries the nodes in turn, at the default consistency level.
func readUntilDone(ctx context.Context, nodes []*client.Client) (r readCount) {
	for ; sleep(ctx, 50*time.Millisecond) == nil; r.total++ {
		began := time.Now()
		request, cancel := context.WithTimeout(context.WithoutCancel(ctx), readTimeout)
		res, err := nodes[r.total%len(nodes)].Query(request, "count(up)", began.UnixMilli())
		cancel()
		if err != nil || len(res.Series) == 0 {
			r.failed++
		}
		r.slowest = max(r.slowest, time.Since(began))
	}
	return r
}

func sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

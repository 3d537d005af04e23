// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package compare

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/deucaliondb/deucalion/test/bench"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

const (
	scrapeInterval = 15 * time.Second
	// scrapeWarmUp covers the discovery of the targets and the creation of their series.
	scrapeWarmUp = 5 * scrapeInterval
	// usageInterval is short enough to see the peak of a flush.
	usageInterval = 2 * time.Second
)

var errTargetsDown = errors.New("not all targets are up, so the machine is too small for this load")

// ScrapeOptions configures Scrape.
type ScrapeOptions struct {
	Options
	Targets    []int // The sizes to measure. 0 means idle servers.
	Series     int   // Per target.
	RuleGroups int
	Churn      float64 // The share of the targets that is replaced per hour.
	Duration   time.Duration
}

// Scrape runs three nodes and a stock Prometheus at the same time, on the same targets and rules,
// and prints their cost.
func Scrape(ctx context.Context, o ScrapeOptions) error {
	for _, targets := range o.Targets {
		if err := scrapeOnce(ctx, o, targets); err != nil {
			return fmt.Errorf("%d targets: %w", targets, err)
		}
	}
	return nil
}

func scrapeOnce(ctx context.Context, o ScrapeOptions, targets int) error {
	dir := filepath.Join(o.Dir, "scrape")
	defer os.RemoveAll(dir)
	farm := httptest.NewServer(targetHandler(o.Series))
	defer farm.Close()
	configFile, ruleFile := filepath.Join(dir, "prometheus.yml"), filepath.Join(dir, "rules.yml")
	targetFile := filepath.Join(dir, "targets.yml")
	config := scrapeConfig(targets, targetFile, ruleFile)
	err := errors.Join(os.MkdirAll(dir, 0o755), os.WriteFile(configFile, []byte(config), 0o644), os.WriteFile(ruleFile, []byte(scrapeRules(o.RuleGroups)), 0o644))
	if err != nil {
		return err
	}
	stock, err := local.NewStock(local.StockOptions{Bin: o.Stock, Dir: filepath.Join(dir, "stock"), Config: config, Flags: []string{"--web.enable-admin-api"}})
	if err != nil {
		return err
	}
	defer stock.Close()
	c, err := local.NewCluster(local.ClusterOptions{Bin: o.Bin, Dir: filepath.Join(dir, "ours"), Flags: append([]string{"--config.file=" + configFile}, o.Flags...)})
	if err != nil {
		return err
	}
	defer c.Close()
	if _, err := startAndWait(ctx, stock.Server); err != nil {
		return err
	}
	leader, err := startCluster(ctx, c)
	if err != nil {
		return err
	}
	addr := farm.Listener.Addr().String()
	if err := writeTargets(targetFile, addr, targets, 0); err != nil {
		return err
	}
	churning, stop := context.WithCancel(ctx)
	var churn errgroup.Group
	if o.Churn > 0 && targets > 0 {
		churn.Go(func() error { return replaceTargets(churning, targetFile, addr, targets, o.Churn) })
	}
	err = measureScrapes(ctx, o, targets, append([]*local.Server{stock.Server, leader}, c.Followers(leader)...))
	stop()
	return errors.Join(err, churn.Wait())
}

// watchUsages returns the usage of the servers at short intervals throughout d, after a warm-up.
func watchUsages(ctx context.Context, servers []*local.Server, d time.Duration) (history [][]processUsage, _ error) {
	wait := min(scrapeWarmUp, d)
	for end := time.Now().Add(wait + d); len(history) == 0 || wait > 0; wait = min(usageInterval, time.Until(end)) {
		if err := sleep(ctx, wait); err != nil {
			return nil, err
		}
		now, err := readUsages(servers)
		if err != nil {
			return nil, err
		}
		history = append(history, now)
	}
	return history, nil
}

func memoryRatio(u []processUsage) float64 {
	return float64(u[1].RSS+u[2].RSS+u[3].RSS) / float64(u[0].RSS)
}

// measureScrapes prints the cost of the servers, which are Prometheus, the leader and its
// followers.
func measureScrapes(ctx context.Context, o ScrapeOptions, targets int, servers []*local.Server) error {
	history, err := watchUsages(ctx, servers, o.Duration)
	if err != nil {
		return err
	}
	at := [2][]processUsage{history[0], history[len(history)-1]}
	slices.SortFunc(history, func(a, b []processUsage) int { return cmp.Compare(memoryRatio(a), memoryRatio(b)) })
	fmt.Fprintf(o.Out, "\n%d targets of %d series, for %s\n%-42s %10s %10s %10s %10s %12s\n",
		targets, o.Series, o.Duration, "", "Prometheus", "leader", "follower", "follower", "3 nodes to 1")
	row := func(name string, value func(i int) float64) {
		fmt.Fprintf(o.Out, "%-42s %10.2f %10.2f %10.2f %10.2f %12.2f\n",
			name, value(0), value(1), value(2), value(3), (value(1)+value(2)+value(3))/value(0))
	}
	cpu := func(i int) float64 { return 100 * (at[1][i].CPU - at[0][i].CPU).Seconds() / o.Duration.Seconds() }
	row("CPU (% of a core)", cpu)
	row("CPU, relative to Prometheus", func(i int) float64 { return cpu(i) / cpu(0) })
	row("resident MiB, at the median ratio", func(i int) float64 { return float64(history[len(history)/2][i].RSS) / (1 << 20) })
	row("resident MiB, at the highest ratio", func(i int) float64 { return float64(history[len(history)-1][i].RSS) / (1 << 20) })
	if targets == 0 {
		return nil
	}
	row("written to disk (MiB)", func(i int) float64 { return float64(at[1][i].written-at[0][i].written) / (1 << 20) })
	if o.Churn > 0 { // The newest targets may not have been scraped yet.
		targets -= 1 + int(o.Churn*float64(targets)*scrapeWarmUp.Hours())
	}
	for _, s := range servers[:2] {
		if err := checkAndFlush(ctx, s, targets); err != nil {
			return fmt.Errorf("%s: %w", s.Name, err)
		}
	}
	flushed, err := readUsages(servers)
	if err == nil {
		row("the same, with a flush at the end (MiB)", func(i int) float64 { return float64(flushed[i].written-at[0][i].written) / (1 << 20) })
	}
	return err
}

// checkAndFlush verifies that a server has done the work, and then makes it write its recent
// samples to a block, which Prometheus does on its own only every two hours.
func checkAndFlush(ctx context.Context, s *local.Server, targets int) error {
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	c := s.Client()
	defer c.Close()
	res, err := c.Query(ctx, fmt.Sprint("count(up == 1) >= ", targets), time.Now().UnixMilli())
	if err != nil {
		return err
	}
	if len(res.Series) == 0 {
		return errTargetsDown
	}
	_, err = c.Snapshot(ctx)
	return err
}

type processUsage struct {
	bench.Usage
	written int64
}

func readUsages(servers []*local.Server) ([]processUsage, error) {
	all := make([]processUsage, len(servers))
	for i, s := range servers {
		if !s.Running() { // The log is removed with the work directory.
			log, err := os.ReadFile(s.Log)
			return nil, errors.Join(fmt.Errorf("%s has exited; its log ends with:\n%s", s.Name, log[max(0, len(log)-4096):]), err)
		}
		u, err := bench.ReadUsage(s.PID())
		if err != nil {
			return nil, err
		}
		all[i].Usage = u
		if all[i].written, err = bench.WrittenBytes(s.PID()); err != nil {
			return nil, err
		}
	}
	return all, nil
}

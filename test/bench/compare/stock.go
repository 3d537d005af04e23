// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package compare

import (
	"context"
	"errors"
	"os"
	"path/filepath"

	"github.com/deucaliondb/deucalion/test/bench"
	"github.com/deucaliondb/deucalion/test/framework/local"
	"github.com/deucaliondb/deucalion/test/testkit/freeport"
)

// runStock runs the load against a stock Prometheus.
func runStock(ctx context.Context, o Options, dir string) (*run, error) {
	s, err := local.NewStock(local.StockOptions{
		Bin: o.Stock, Dir: filepath.Join(dir, "stock"), Flags: []string{"--web.enable-remote-write-receiver"},
	})
	if err != nil {
		return nil, err
	}
	defer s.Close()
	if err := s.Start(); err != nil {
		return nil, err
	}
	wait, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	if err := s.WaitReady(wait); err != nil {
		return nil, err
	}
	return measure(ctx, o, s.Server, map[string]*local.Server{stockReceives: s.Server})
}

// runVictoria runs the load against a single-node VictoriaMetrics with default settings, as its
// documentation recommends.
func runVictoria(ctx context.Context, o Options, dir string) (*run, error) {
	s, stop, err := newVictoria(o.Victoria, filepath.Join(dir, "victoria"))
	if err != nil {
		return nil, err
	}
	defer stop()
	if _, err := startAndWait(ctx, s); err != nil {
		return nil, err
	}
	return measure(ctx, o, s, map[string]*local.Server{victoriaReceives: s})
}

// newVictoria prepares a VictoriaMetrics. The caller must call the returned function to stop it.
func newVictoria(bin, dir string, flags ...string) (*local.Server, func(), error) {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return nil, nil, err
	}
	var ports freeport.Ports
	s, err := local.NewProgram(bin, dir, &ports, func(addr string) []string {
		return append([]string{"-httpListenAddr=" + addr, "-storageDataPath=" + dir}, flags...)
	})
	if err != nil {
		ports.Release()
		return nil, nil, err
	}
	return s, func() { s.Kill(); ports.Release() }, nil
}

// measure sends the load to target and measures the resource usage of servers, which are keyed by
// role.
func measure(ctx context.Context, o Options, target *local.Server, servers map[string]*local.Server) (*run, error) {
	load := o.Load
	load.URLs = []string{"http://" + target.Addr + "/api/v1/write"}
	a := bench.Meter{PIDs: map[string]int{}, Dirs: map[string]string{}}
	for role, s := range servers {
		a.PIDs[role], a.Dirs[role] = s.Process().PID(), s.Dir
	}
	if o.beforeLoad != nil {
		o.beforeLoad()
	}
	if err := a.Start(); err != nil {
		return nil, err
	}
	wait := func() error { return nil }
	if o.Profiles != "" {
		wait = profiles(ctx, o.Profiles, load.Duration*9/10, servers)
	}
	report, err := bench.Run(ctx, load)
	if err := errors.Join(err, wait()); err != nil {
		return nil, err
	}
	costs, err := a.Stop(report.Samples)
	if err != nil {
		return nil, err
	}
	r := &run{report: report}
	for _, c := range costs {
		r.rows = append(r.rows, row{role: c.Name, Cost: c})
	}
	return r, nil
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package compare

// This file runs the servers of Reads and Writes, and measures the CPU time of a call to them.

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"time"

	"github.com/deucaliondb/deucalion/test/bench"
	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// CallOptions configures Reads and Writes. If Profiles is set, they only run and profile Bin.
type CallOptions struct {
	Options
	Series      int
	Range       time.Duration
	Match       *regexp.Regexp // Selects the calls by name.
	ProfileTime time.Duration
}

// baselineIndex follows the positions in productNames.
const baselineIndex = victoriaIndex + 1

// product is a cluster, a stock Prometheus or a VictoriaMetrics.
type product struct {
	index      int
	bin        string
	servers    []*local.Server
	clients    []*client.Client // One for each server.
	commandCPU time.Duration    // Of all commands so far.
}

func (p *product) isCluster() bool { return p.index == deucalionIndex || p.index == baselineIndex }

// callSetup is the number of nodes, and the settings that they share with Prometheus.
type callSetup struct {
	nodes int
	flags []string
}

// withCallProducts calls f while the configured products run, in the order of their indexes.
func (o CallOptions) withCallProducts(ctx context.Context, setup callSetup, f func([]*product) error) error {
	dir := filepath.Join(o.Dir, "calls")
	defer os.RemoveAll(dir)
	config := filepath.Join(dir, "prometheus.yml")
	const lateSamples = "storage: {tsdb: {out_of_order_time_window: 6h}}\n"
	if err := errors.Join(os.MkdirAll(dir, 0o755), os.WriteFile(config, []byte(lateSamples), 0o644)); err != nil {
		return err
	}
	setup.flags = append(setup.flags, "--config.file="+config, "--web.enable-remote-write-receiver")
	var all []*product
	for index, bin := range []string{o.Bin, o.Stock, o.Victoria, o.Baseline} {
		if bin == "" || o.Profiles != "" && index != deucalionIndex {
			continue
		}
		p := &product{index: index, bin: bin}
		stop, err := p.prepare(filepath.Join(dir, fmt.Sprint(index)), setup, o.Flags)
		if err != nil {
			return err
		}
		defer stop()
		if err := p.start(ctx); err != nil {
			return err
		}
		all = append(all, p)
	}
	return f(all)
}

func (p *product) prepare(dir string, setup callSetup, nodeFlags []string) (stop func(), _ error) {
	switch p.index {
	case victoriaIndex:
		s, stop, err := newVictoria(p.bin, dir, "-search.disableCache")
		p.servers = []*local.Server{s}
		return stop, err
	case stockIndex:
		s, err := local.NewStock(local.StockOptions{Bin: p.bin, Dir: dir})
		if err != nil {
			return nil, err
		}
		s.RemoveFlag("--config.file")
		s.RemoveFlag("--storage.tsdb.retention.time")
		s.AddFlags(setup.flags...)
		s.AddFlags("--query.max-samples=1000000000") // Large sizes would exceed the default.
		p.servers = []*local.Server{s.Server}
		return func() { s.Close() }, nil
	}
	c, err := local.NewCluster(local.ClusterOptions{Bin: p.bin, Dir: dir, Nodes: setup.nodes, Flags: append(setup.flags, nodeFlags...)})
	if err != nil {
		return nil, err
	}
	p.servers = c.Nodes
	return func() { c.Close() }, nil
}

func (p *product) start(ctx context.Context) error {
	for _, s := range p.servers {
		if err := s.Start(); err != nil {
			return err
		}
		p.clients = append(p.clients, s.Client())
	}
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	for _, s := range p.servers {
		if err := s.WaitReady(ctx); err != nil {
			return withLog(err, s)
		}
	}
	return nil
}

// serversOf returns the servers of all products, and the first server's client of each product.
func serversOf(products []*product) (servers []*local.Server, clients []*client.Client) {
	for _, p := range products {
		servers, clients = append(servers, p.servers...), append(clients, p.clients[0])
	}
	return servers, clients
}

// cpuDuring returns the CPU time of p's servers and commands while f runs.
func (p *product) cpuDuring(f func() error) (time.Duration, error) {
	before, errBefore := p.cpuTime()
	err := f()
	time.Sleep(time.Millisecond) // The clock lags while a thread of the server is still running.
	after, errAfter := p.cpuTime()
	return after - before, errors.Join(errBefore, err, errAfter)
}

func (p *product) cpuTime() (total time.Duration, err error) {
	for _, s := range p.servers {
		used, errClock := bench.CPUTime(s.PID())
		total, err = total+used, errors.Join(err, errClock)
	}
	return total + p.commandCPU, err
}

// cpuDuring returns the CPU time that one server uses while f runs.
func cpuDuring(s *local.Server, f func() error) (time.Duration, error) {
	return (&product{servers: []*local.Server{s}}).cpuDuring(f)
}

// failure returns the error with which a call fails the run. It returns nil if the call has
// succeeded, or if p only lacks it. VictoriaMetrics lacks many calls.
func (p *product) failure(call string, err error) error {
	if err == nil || p.index == victoriaIndex || errors.Is(err, errors.ErrUnsupported) {
		return nil
	}
	return fmt.Errorf("%s on %s: %w", call, p.bin, err)
}

// command runs the deucalion command against the first node, and discards its output.
func (p *product) command(ctx context.Context, args ...string) error {
	cmd := exec.CommandContext(ctx, p.bin, append(args, "--url="+p.clients[0].URL)...)
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("%w: %s", err, &stderr)
	}
	p.commandCPU += cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()
	return nil
}

// request is a POST request, or a GET request if it has no body.
type request struct {
	path                  string
	body                  []byte
	contentType, encoding string
}

const protobufType = "application/x-protobuf"

func (r request) send(ctx context.Context, c *client.Client) ([]byte, error) {
	method, header := http.MethodGet, http.Header{}
	if r.body != nil {
		method = http.MethodPost
		header.Set("Content-Type", r.contentType)
	}
	if r.encoding != "" {
		header.Set("Content-Encoding", r.encoding)
	}
	resp, err := c.Do(ctx, method, r.path, header, r.body)
	if err != nil {
		return nil, err
	}
	return resp.Body, resp.Err()
}

// profile saves a CPU profile of each server of p. It begins with work, and lasts o.ProfileTime.
func (o CallOptions) profile(ctx context.Context, p *product, name string, work func() error) error {
	servers := map[string]*local.Server{}
	for _, s := range p.servers {
		servers[name+" "+s.Name] = s
	}
	wait := profiles(ctx, o.Profiles, o.ProfileTime, servers)
	return errors.Join(work(), wait())
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package history

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"time"

	"github.com/prometheus/prometheus/prompb"

	"github.com/deucaliondb/deucalion/test/bench"
	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/local"
	"github.com/deucaliondb/deucalion/test/testkit/freeport"
)

// contender is one of the systems under test.
type contender struct {
	name    string
	servers []*local.Server // Queries go to the last server.
	cache   string          // Cache directory, removed for a cold start.
	found   func(context.Context) error
	close   func() error
}

// restart restarts the contender with an empty cache, and waits until it has found the blocks and
// is idle.
func (c *contender) restart(ctx context.Context) error {
	if err := c.stop(); err != nil {
		return err
	}
	if c.cache != "" {
		if err := os.RemoveAll(c.cache); err != nil {
			return err
		}
	}
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	for _, s := range c.servers {
		if err := os.MkdirAll(s.Dir, 0o755); err != nil {
			return err
		}
		if err := s.Start(); err != nil {
			return err
		}
		if err := s.WaitReady(ctx); err != nil {
			return err
		}
	}
	if err := local.Poll(ctx, c.found); err != nil {
		return fmt.Errorf("%s did not find the blocks: %w", c.name, err)
	}
	return c.waitIdle(ctx)
}

// waitIdle waits until the servers have finished their startup work and use almost no CPU.
func (c *contender) waitIdle(ctx context.Context) error {
	const quiet = time.Second / 2
	for before := time.Duration(0); ; {
		used := time.Duration(0)
		for _, s := range c.servers {
			u, err := bench.ReadUsage(s.PID())
			if err != nil {
				return err
			}
			used += u.CPU
		}
		if used-before < quiet/10 {
			return nil
		}
		before = used
		select {
		case <-time.After(quiet):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func (c *contender) stop() error {
	for _, s := range c.servers {
		if err := s.Stop(); err != nil {
			return err
		}
	}
	return nil
}

// peak returns the sum of the peak resident memory of the contender's processes, in bytes.
func (c *contender) peak() (total int64, err error) {
	for _, s := range c.servers {
		u, err := bench.ReadUsage(s.PID())
		if err != nil {
			return 0, err
		}
		total += u.Peak
	}
	return total, nil
}

const startTimeout = 2 * time.Minute

// serve starts an S3 server for the buckets in dir. It returns the server's address and a function
// that stops it.
func serve(dir string, latency time.Duration) (addr string, end func() error, err error) {
	l, err := (&net.ListenConfig{}).Listen(context.Background(), "tcp", "127.0.0.1:0")
	if err != nil {
		return "", nil, err
	}
	srv := &http.Server{Handler: s3{dir, latency}, ReadHeaderTimeout: time.Minute}
	go func() { _ = srv.Serve(l) }()
	return l.Addr().String(), srv.Close, nil
}

// newStock returns a stock Prometheus whose data directory has hard links to the bucket's blocks.
func newStock(o Options, bucket string) (*contender, error) {
	dir := filepath.Join(o.Dir, "stock")
	data := filepath.Join(dir, "data")
	err := filepath.WalkDir(bucket, func(path string, e os.DirEntry, err error) error {
		if err != nil {
			return err
		}
		to := filepath.Join(data, path[len(bucket):])
		if e.IsDir() {
			return os.MkdirAll(to, 0o755)
		}
		return os.Link(path, to)
	})
	if err != nil {
		return nil, err
	}
	s, err := local.NewStock(local.StockOptions{
		Bin: o.Stock, Dir: dir, Data: data, Config: "global: {}\n",
		// These flags disable compaction.
		Flags: []string{"--storage.tsdb.min-block-duration=2h", "--storage.tsdb.max-block-duration=2h"},
	})
	if err != nil {
		return nil, err
	}
	return &contender{name: "Prometheus", servers: []*local.Server{s.Server}, found: func(context.Context) error { return nil }, close: s.Close}, nil
}

// newNode returns a single-node cluster that queries the blocks without taking ownership of them.
func newNode(ctx context.Context, o Options, objstore string) (*contender, error) {
	dir := filepath.Join(o.Dir, "node")
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return nil, err
	}
	config := filepath.Join(dir, "prometheus.yml")
	if err := os.WriteFile(config, []byte("global: {external_labels: {cluster: "+cluster+"}}\n"), 0o644); err != nil {
		return nil, err
	}
	c, err := local.NewCluster(local.ClusterOptions{
		Bin: o.Bin, Dir: dir, Nodes: 1, Flags: append([]string{"--config.file=" + config, "--objstore.config-file=" + objstore}, o.Flags...),
	})
	if err != nil {
		return nil, err
	}
	n := c.Nodes[0]
	if err := startAndWrite(ctx, n); err != nil {
		return nil, errors.Join(err, c.Close())
	}
	found := func(ctx context.Context) error {
		cl := n.Client()
		defer cl.Close()
		// Another writer uploaded the blocks, so they appear in the status but do not move the
		// upload position.
		var status struct {
			Nodes []struct{ History struct{ Blocks int } }
		}
		err := cl.Data(ctx, "/api/v1/cluster", nil, &status)
		if err == nil && (len(status.Nodes) == 0 || status.Nodes[0].History.Blocks == 0) {
			err = errors.New("no blocks")
		}
		return err
	}
	return &contender{name: "Deucalion", servers: c.Nodes, cache: filepath.Join(n.Dir, "objstore-cache"), found: found, close: c.Close}, nil
}

// startAndWrite starts a node and writes its first sample.
func startAndWrite(ctx context.Context, n *local.Server) error {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	if err := n.Start(); err != nil {
		return err
	}
	if err := n.WaitReady(ctx); err != nil {
		return err
	}
	cl := n.Client()
	defer cl.Close()
	return cl.Write(ctx, []prompb.TimeSeries{{
		Labels:  client.Labels("__name__", "now"),
		Samples: []prompb.Sample{{Timestamp: time.Now().UnixMilli(), Value: 1}},
	}})
}

// newThanos returns a Thanos store gateway with a querier in front of it.
func newThanos(o Options, objstore string) (*contender, error) {
	dir := filepath.Join(o.Dir, "thanos")
	var ports freeport.Ports
	var err error
	program := func(name string, args ...string) (s *local.Server, grpc string) {
		port, e := ports.Take()
		grpc = fmt.Sprintf("127.0.0.1:%d", port)
		s, e2 := local.NewProgram(o.Thanos, filepath.Join(dir, name), &ports, func(addr string) []string {
			return append([]string{name, "--http-address=" + addr, "--grpc-address=" + grpc}, args...)
		})
		err = errors.Join(err, e, e2)
		return s, grpc
	}
	data := filepath.Join(dir, "data")
	store, endpoint := program("store", "--data-dir="+data, "--objstore.config-file="+objstore)
	query, _ := program("query", "--endpoint="+endpoint)
	if err != nil {
		ports.Release()
		return nil, err
	}
	c := &contender{name: "Thanos", servers: []*local.Server{store, query}, cache: data}
	c.close = func() error {
		defer ports.Release()
		return errors.Join(store.Kill(), query.Kill())
	}
	c.found = func(ctx context.Context) error {
		cl := query.Client()
		defer cl.Close()
		resp, err := cl.Get(ctx, "/api/v1/stores", nil)
		if err == nil && !bytes.Contains(resp.Body, []byte(`"`+cluster+`"`)) {
			err = errors.New("no store")
		}
		return err
	}
	return c, nil
}

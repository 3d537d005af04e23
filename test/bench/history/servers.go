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

	"github.com/deucaliondb/deucalion/internal/testkit/freeport"
	"github.com/deucaliondb/deucalion/test/bench"
	"github.com/deucaliondb/deucalion/test/client"
	"github.com/deucaliondb/deucalion/test/local"
)

// contender answers queries over the year.
type contender struct {
	name    string
	servers []*local.Server // the last one is asked
	cache   string          // what a cold start does without
	found   func(context.Context) error
	close   func() error
}

// restart has it begin anew, without anything of the bucket.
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
		return fmt.Errorf("%s does not find the blocks: %w", c.name, err)
	}
	return c.settle(ctx)
}

// settle waits until there is next to nothing left of the work of a start.
func (c *contender) settle(ctx context.Context) error {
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

// peak is the most memory that its processes have had.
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

// serve shows the directories below dir as buckets until the function that it returns is called.
func serve(dir string, latency time.Duration) (addr string, end func() error, err error) {
	l, err := (&net.ListenConfig{}).Listen(context.Background(), "tcp", "127.0.0.1:0")
	if err != nil {
		return "", nil, err
	}
	srv := &http.Server{Handler: s3{dir, latency}, ReadHeaderTimeout: time.Minute}
	go func() { _ = srv.Serve(l) }()
	return l.Addr().String(), srv.Close, nil
}

// newStock has hard links to the blocks.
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
		Flags: []string{"--storage.tsdb.min-block-duration=2h", "--storage.tsdb.max-block-duration=2h"}, // it leaves the blocks as they are
	})
	if err != nil {
		return nil, err
	}
	return &contender{name: "Prometheus", servers: []*local.Server{s.Server}, found: func(context.Context) error { return nil }, close: s.Close}, nil
}

// newNode returns a single-node cluster that queries the blocks without adopting them.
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
	if err := first(ctx, n); err != nil {
		return nil, errors.Join(err, c.Close())
	}
	found := func(ctx context.Context) error {
		cl := n.Client()
		defer cl.Close()
		// The blocks are foreign, so they show in the status but do not move the upload position.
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

// first starts a node and writes its first sample.
func first(ctx context.Context, n *local.Server) error {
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
	return cl.Write(ctx, []prompb.TimeSeries{{Labels: client.Labels("__name__", "now"), Samples: []prompb.Sample{{Timestamp: time.Now().UnixMilli(), Value: 1}}}})
}

// newThanos is a store gateway and a querier.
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

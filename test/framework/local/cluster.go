// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package local

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/deucaliondb/deucalion/test/testkit/freeport"
)

// errNoLeader is returned while the nodes do not agree on a running leader.
var errNoLeader = errors.New("no leader")

// testKey is the cluster key of all test clusters.
const testKey = "dGhlIHNlY3JldCBvZiBhbGwgdGVzdCBjbHVzdGVycy4="

// ClusterOptions configures NewCluster.
type ClusterOptions struct {
	Bin   string   // Path of the deucalion binary.
	Dir   string   // Parent directory for the data and logs of all nodes.
	Nodes int      // Number of nodes. 0 means three.
	Hosts []Host   // One host per node. If nil, all nodes listen on loopback.
	Flags []string // Extra flags for every node, appended to the generated ones.

	NoAdminAPI bool // Omits --web.enable-admin-api.
}

// hasFlag reports whether o.Flags has a flag whose name contains one of parts.
func (o ClusterOptions) hasFlag(parts ...string) bool {
	return slices.ContainsFunc(o.Flags, func(flag string) bool {
		name, _, _ := strings.Cut(flag, "=")
		return slices.ContainsFunc(parts, func(part string) bool { return strings.Contains(name, part) })
	})
}

// Host is a machine or network namespace with its own address. A node on it uses the default ports.
type Host struct {
	Addr    string   // IP address.
	Command []string // Command prefix that runs a program on the host.
}

// Cluster is a set of nodes. Each node keeps its data directory and addresses across restarts,
// until Close.
type Cluster struct {
	Nodes []*Server // Ordered by ID: n1, n2, ...

	ports freeport.Ports
}

// NewCluster creates the directories and reserves the ports of a cluster, but does not start it.
func NewCluster(o ClusterOptions) (*Cluster, error) {
	if o.Nodes == 0 {
		o.Nodes = 3
	}
	c := &Cluster{}
	all := make([]addresses, o.Nodes)
	for i := range all {
		var err error
		if all[i], err = c.addresses(o, i); err != nil {
			c.ports.Release()
			return nil, err
		}
	}
	for i := range o.Nodes {
		node, err := c.node(o, i, all)
		if err != nil {
			c.ports.Release()
			return nil, err
		}
		c.Nodes = append(c.Nodes, node)
	}
	return c, nil
}

// addresses holds a node's web and cluster listen addresses as host:port.
type addresses struct{ web, cluster string }

func (c *Cluster) addresses(o ClusterOptions, i int) (addresses, error) {
	if o.Hosts != nil {
		host := o.Hosts[i].Addr
		return addresses{web: host + ":9090", cluster: host + ":9190"}, nil
	}
	var out [2]string
	for k := range out {
		port, err := c.ports.Take()
		if err != nil {
			return addresses{}, err
		}
		out[k] = address(port)
	}
	return addresses{web: out[0], cluster: out[1]}, nil
}

func address(port int) string { return fmt.Sprintf("127.0.0.1:%d", port) }

func (c *Cluster) node(o ClusterOptions, i int, all []addresses) (*Server, error) {
	name := fmt.Sprintf("n%d", i+1)
	s := &Server{
		Name: name,
		Addr: all[i].web,
		Dir:  filepath.Join(o.Dir, name),
		Log:  filepath.Join(o.Dir, name+".log"),
		bin:  o.Bin,
	}
	if o.Hosts != nil {
		s.Wrap(o.Hosts[i].Command...)
	}
	s.args = append(s.args,
		"--node.id="+name,
		"--storage.tsdb.path="+s.Dir,
		"--web.listen-address="+s.Addr,
		"--cluster.listen-address="+all[i].cluster,
		fmt.Sprintf("--cluster.bootstrap-expect=%d", min(o.Nodes, 3)),
	)
	if !o.NoAdminAPI {
		s.args = append(s.args, "--web.enable-admin-api")
	}
	if !o.hasFlag("web.enable-remote-write-receiver") {
		s.args = append(s.args, "--web.enable-remote-write-receiver")
	}
	if err := os.MkdirAll(s.Dir, 0o755); err != nil {
		return nil, err
	}
	if !o.hasFlag("cluster.key-", "cluster.tls-config", "cluster.insecure") {
		key := filepath.Join(o.Dir, "cluster.key")
		if err := os.WriteFile(key, []byte(testKey), 0o600); err != nil {
			return nil, err
		}
		s.args = append(s.args, "--cluster.key-file="+key)
	}
	for j, peer := range all {
		if j != i {
			s.args = append(s.args, "--cluster.peer="+peer.cluster)
		}
	}
	s.args = append(s.args, o.Flags...)
	return s, nil
}

// Start starts the nodes that are not running and waits until all nodes are ready.
func (c *Cluster) Start(ctx context.Context) error {
	for _, n := range c.Nodes {
		if n.Running() {
			continue
		}
		if err := n.Start(); err != nil {
			return err
		}
	}
	for _, n := range c.Nodes {
		if err := n.WaitReady(ctx); err != nil {
			return err
		}
	}
	return nil
}

// Close kills all running nodes and releases their ports.
func (c *Cluster) Close() error {
	var errs []error
	for _, n := range c.Nodes {
		errs = append(errs, n.Kill())
	}
	c.ports.Release()
	return errors.Join(errs...)
}

// Node returns the node with the given ID, or nil if there is none.
func (c *Cluster) Node(id string) *Server {
	for _, n := range c.Nodes {
		if n.Name == id {
			return n
		}
	}
	return nil
}

// Leader waits until all running nodes report the same running leader, and returns it.
func (c *Cluster) Leader(ctx context.Context) (*Server, error) {
	var leader *Server
	err := Poll(ctx, func(ctx context.Context) error {
		leader = nil
		for _, n := range c.Nodes {
			if !n.Running() {
				continue
			}
			seen, err := c.leaderSeenBy(ctx, n)
			if err != nil {
				return fmt.Errorf("%s: %w", n.Name, err)
			}
			if leader != nil && leader != seen {
				return fmt.Errorf("%w: nodes disagree between %s and %s", errNoLeader, leader.Name, seen.Name)
			}
			leader = seen
		}
		if leader == nil {
			return errNoLeader
		}
		return nil
	})
	return leader, err
}

func (c *Cluster) leaderSeenBy(ctx context.Context, n *Server) (*Server, error) {
	ctx, cancel := context.WithTimeout(ctx, 6*time.Second)
	defer cancel()
	var data struct {
		Leader string `json:"leader"`
	}
	cl := n.Client()
	defer cl.Close()
	if err := cl.Data(ctx, "/api/v1/cluster", nil, &data); err != nil {
		return nil, err
	}
	leader := c.Node(data.Leader)
	if leader == nil || !leader.Running() {
		return nil, fmt.Errorf("%w: reported leader %q is not running", errNoLeader, data.Leader)
	}
	return leader, nil
}

// Followers returns all nodes except leader.
func (c *Cluster) Followers(leader *Server) []*Server {
	var out []*Server
	for _, n := range c.Nodes {
		if n != leader {
			out = append(out, n)
		}
	}
	return out
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fault

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os/exec"
	"path/filepath"
	"slices"

	"github.com/deucaliondb/deucalion/test/framework"
	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/local"
	"github.com/deucaliondb/deucalion/test/framework/netns"
	"github.com/deucaliondb/deucalion/test/testkit/filetest"
)

// diskSize is the size of a node's file system, and minFree is the node's --storage.min-free.
const (
	diskSize = "1g"
	minFree  = "64MiB"
)

// SystemOptions configures NewSystem.
type SystemOptions struct {
	Bin   string // binary under test
	Dir   string // directory for data and logs
	Clock bool   // whether Bin was built with an adjustable clock; see framework.FaultServer
	Flags []string
}

// System consists of four nodes, three of which form a cluster. Each node is a process in its own
// network namespace with its own small file system. The host's HAProxy runs in front of them, with
// the configuration from deploy/compose.
type System struct {
	// Nodes are the cluster members, sorted by name.
	Nodes []*Node
	// Spare is a node that can join and leave the cluster. It is initially stopped.
	Spare *Node
	// Balancer is the URL of the load balancer.
	Balancer string

	cluster  *local.Cluster
	net      *netns.Net
	balancer *local.Process
	mounted  []string
	timeouts timeouts // set by Run, once the nodes are up
}

// Node is one server of a System.
type Node struct {
	*local.Server

	host *netns.Host
	// File with the node's clock offset (see framework.ClockEnv), or "" if the clock is not adjustable.
	clock string
}

// NewSystem creates the networks and file systems and starts the load balancer, but not the nodes.
// It requires root.
func NewSystem(o SystemOptions) (*System, error) {
	s := &System{}
	if err := s.open(o); err != nil {
		return nil, errors.Join(err, s.Close())
	}
	return s, nil
}

func (s *System) open(o SystemOptions) (err error) {
	if s.net, err = netns.Create(4); err != nil {
		return err
	}
	var hosts []local.Host
	for _, h := range s.net.Hosts {
		hosts = append(hosts, local.Host{Addr: h.Addr, Command: h.Command()})
	}
	s.cluster, err = local.NewCluster(local.ClusterOptions{
		Bin: o.Bin, Dir: o.Dir, Nodes: len(hosts), Hosts: hosts,
		Flags: append([]string{"--storage.min-free=" + minFree}, o.Flags...),
	})
	if err != nil {
		return err
	}
	for i, server := range s.cluster.Nodes {
		if err := filetest.MountTmpfs(server.Dir, "size="+diskSize); err != nil {
			return fmt.Errorf("mount %s: %w", server.Dir, err)
		}
		s.mounted = append(s.mounted, server.Dir)
		n := &Node{Server: server, host: s.net.Hosts[i]}
		if o.Clock {
			n.clock = filepath.Join(o.Dir, server.Name+".clock")
			if err := framework.SetClock(n.clock, 0); err != nil {
				return err
			}
		}
		s.Nodes = append(s.Nodes, n)
	}
	s.Spare, s.Nodes = s.Nodes[3], s.Nodes[:3]
	return s.startBalancer(o.Dir)
}

// startBalancer starts the load balancer on the test's own address.
func (s *System) startBalancer(dir string) error {
	bin, err := exec.LookPath("haproxy")
	if err != nil {
		return err
	}
	env := []string{"DEUCALION_LISTEN=" + s.net.Addr + ":9090", "DEUCALION_MONITORING=" + s.net.Addr + ":8404"}
	for i, n := range s.Nodes {
		env = append(env, fmt.Sprintf("DEUCALION_NODE%d=%s", i+1, n.Addr))
	}
	s.balancer, err = local.StartProcess(bin, []string{"-db", "-f", "../../../deploy/compose/haproxy.cfg"}, filepath.Join(dir, "haproxy.log"), env...)
	s.Balancer = "http://" + s.net.Addr + ":9090"
	return err
}

// awaitBalancer waits until the load balancer routes to all nodes. Its health checks detect a ready
// node only after a delay.
func (s *System) awaitBalancer(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	cl := client.New(s.Balancer).At(client.Local)
	defer cl.Close()
	seen := map[string]bool{}
	err := local.Poll(ctx, func(ctx context.Context) error {
		resp, err := cl.Get(ctx, "/api/v1/query?query=1", nil)
		if err != nil {
			return err
		}
		if seen[resp.Header.Get("X-Deucalion-Node")] = true; len(seen) < len(s.Nodes) {
			return errNodeNotRouted
		}
		return nil
	})
	if err != nil {
		return fmt.Errorf("load balancer routes only to %v: %w", slices.Sorted(maps.Keys(seen)), err)
	}
	return nil
}

var errNodeNotRouted = errors.New("a node receives no requests")

// Close kills the nodes and removes file systems and networks.
func (s *System) Close() error {
	var errs []error
	if s.cluster != nil {
		errs = append(errs, s.cluster.Close())
	}
	if s.balancer != nil {
		errs = append(errs, s.balancer.Kill())
	}
	for _, dir := range s.mounted {
		errs = append(errs, filetest.Unmount(dir))
	}
	if s.net != nil {
		errs = append(errs, s.net.Close())
	}
	return errors.Join(errs...)
}

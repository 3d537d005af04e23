// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
)

// clusterHeader has the cluster ID in the response to a probe. Nodes that have not joined a cluster
// yet do not send it.
const clusterHeader = "X-Deucalion-Cluster"

// clusterID returns the cluster ID that the node has last reported, or "".
func (s *Server) clusterID() string {
	id, _ := s.reportedID.Load().(string)
	return id
}

// findMember is like findNode, but passes over the nodes of other clusters.
func (f *failover) findMember(ctx context.Context, nodes []*Server, errs map[*Server]error) *Server {
	for {
		node := findNode(ctx, nodes, errs)
		if node == nil {
			return nil
		}
		err := f.checkCluster(node)
		if err == nil {
			return node
		}
		errs[node] = err
		nodes = slices.DeleteFunc(nodes, func(s *Server) bool { return s == node })
	}
}

// checkCluster returns an error if node belongs to another cluster than the command. That is the
// cluster of the first address or, if that has not responded, of the first node that was used.
func (f *failover) checkCluster(node *Server) error {
	id := node.clusterID()
	if id == "" {
		return nil
	}
	f.cluster.CompareAndSwap(nil, cmp.Or(f.nodes[0].clusterID(), id))
	if want := f.cluster.Load(); id != want {
		return fmt.Errorf("the node belongs to cluster %s instead of %s; correct --url", id, want)
	}
	return nil
}

// checkAllClusters returns an error if the nodes that respond belong to several clusters. Without
// the cluster ID of the first address, there is no other way to tell that the chosen node is foreign.
func (f *failover) checkAllClusters(ctx context.Context, chosen *Server) error {
	if chosen == f.nodes[0] || f.nodes[0].clusterID() == f.cluster.Load() || f.allChecked.Load() {
		return nil
	}
	var wg sync.WaitGroup
	for _, node := range f.nodes {
		if node.clusterID() == "" {
			wg.Go(func() { _ = node.probe(ctx) }) // A node that is down cannot be compared.
		}
	}
	wg.Wait()
	ids := map[string]bool{}
	mixed := &failoverError{summary: "--url lists nodes of several clusters", nodes: f.nodes, errs: map[*Server]error{}}
	for _, node := range f.nodes {
		mixed.errs[node] = errors.New("unknown cluster")
		if id := node.clusterID(); id != "" {
			ids[id] = true
			mixed.errs[node] = fmt.Errorf("cluster %s", id)
		}
	}
	if len(ids) > 1 {
		return mixed
	}
	f.allChecked.Store(true)
	return nil
}

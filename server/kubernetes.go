// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package server

import (
	"context"
	"fmt"
	"path/filepath"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/gossip"
	"github.com/deucaliondb/deucalion/cluster/kubernetes"
	"github.com/deucaliondb/deucalion/cluster/transport"
	"github.com/deucaliondb/deucalion/internal/timeutil"
	"github.com/deucaliondb/deucalion/server/probe"
)

// volumeTimeout bounds the lookup of the data volume. It is short because it delays every start.
const volumeTimeout = 2 * time.Second

// setUpKubernetes fills in the fields of cfg.Node that come from the Kubernetes API. It returns
// this pod's StatefulSet if cfg.Kubernetes is set, and nil otherwise.
func setUpKubernetes(env environment, cfg *ClusterConfig) (pods *kubernetes.Set, err error) {
	failures := promauto.With(env.registerer).NewCounter(prometheus.CounterOpts{
		Name: "deucalion_cluster_key_secret_failures_total",
		Help: "Failed attempts to refresh the cluster key from the Secret of --cluster.key-secret.",
	})
	if !cfg.Kubernetes && cfg.KeySecret == "" {
		return nil, nil
	}
	set, err := kubernetes.Own()
	if err != nil {
		return nil, fmt.Errorf("connect to the Kubernetes API: %w", err)
	}
	if cfg.Kubernetes {
		pods = set
		useStatefulSet(env, &cfg.Node, set)
	}
	if cfg.KeySecret != "" {
		file := filepath.Join(env.dir, "cluster.key")
		cfg.Node.Credentials = func(id string) (*transport.Credentials, error) { return transport.KeyFileCredentials(file, id) }
		err = syncClusterKey(env, kubernetes.NewKey(set, cfg.KeySecret, file, env.logger), failures)
	}
	return pods, err
}

// useStatefulSet makes the pods of set the nodes of the cluster. The pod name is the default node
// ID, because it is stable even if the pod loses its volume.
func useStatefulSet(env environment, c *cluster.Config, set *kubernetes.Set) {
	c.Siblings = set
	if _, err := gossip.ReadID(env.dir); err != nil && c.NodeID == "" {
		c.NodeID = set.Pod()
	}
	ctx, cancel := context.WithTimeout(context.Background(), volumeTimeout)
	defer cancel()
	dir, err := filepath.Abs(env.dir)
	if err == nil {
		c.EphemeralDir, err = set.Ephemeral(ctx, dir)
	}
	if err != nil {
		env.logger.Warn("Failed to determine whether the data directory is on an ephemeral volume", "err", err)
	}
}

// syncClusterKey loads the cluster key. It refreshes the key until shutdown, so keys can be rotated
// in a Secret in the same way as in a key file.
func syncClusterKey(env environment, key *kubernetes.Key, failures prometheus.Counter) error {
	if err := key.Load(context.Background()); err != nil {
		return fmt.Errorf("read the cluster key from the Secret: %w", err)
	}
	env.shutdown.Go(func(ctx context.Context) {
		for timeutil.Sleep(ctx, kubernetes.KeyRefreshInterval); ctx.Err() == nil; timeutil.Sleep(ctx, kubernetes.KeyRefreshInterval) {
			if err := key.Refresh(ctx); err != nil && ctx.Err() == nil {
				failures.Inc()
				env.logger.Warn("Failed to refresh the cluster key from the Secret", "err", err)
			}
		}
	})
	return nil
}

// newLastPod returns nil if pods is nil. readyPath is the path of the readiness check.
func (s *Server) newLastPod(env environment, pods *kubernetes.Set, readyPath string) *probe.LastPod {
	cfg, repl := &s.cfg, s.replication
	return probe.NewLastPod(probe.LastPodOptions{
		Pods: pods, Node: repl.Cluster, IslandNotice: repl.Island.Notice, Logger: env.logger, Registerer: env.registerer,
		Ask: probe.AskQuorum(repl.Cluster.RPC, s.web.Addr().String(), cfg.Cluster.Node.ListenAddress, readyPath, s.web.TLS()),
	})
}

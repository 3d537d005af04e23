// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"github.com/prometheus/prometheus/util/runutil"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/identity"
	"github.com/deucaliondb/deucalion/cluster/statefulset"
	"github.com/deucaliondb/deucalion/cluster/wire"
	"github.com/deucaliondb/deucalion/internal/util/durable"
)

// nodesOfKubernetes is how many nodes form a cluster with --cluster.kubernetes.
const nodesOfKubernetes = 3

const (
	keyTimeout = time.Minute // the API may be away for a moment
	keyEvery   = 30 * time.Second
	// volumeTimeout is short: all starts wait for it.
	volumeTimeout = 2 * time.Second
)

// useKubernetes does what flags say that need the API.
func (n *node) useKubernetes() error {
	o := n.opts
	failures := promauto.With(n.registry).NewCounter(prometheus.CounterOpts{
		Name: "deucalion_cluster_key_secret_failures_total",
		Help: "How often it could not be seen whether the key in the Secret of --cluster.key-secret has changed.",
	})
	if !o.kubernetes && o.access.keySecret == "" {
		return nil
	}
	set, err := statefulset.Own()
	if err != nil {
		return fmt.Errorf("the API of Kubernetes: %w", err)
	}
	if o.kubernetes {
		n.useStatefulSet(set)
	}
	if o.access.keySecret != "" {
		return n.keepKey(set.Secret(o.access.keySecret), failures)
	}
	return nil
}

// useStatefulSet lets the pods of this pod's StatefulSet be the nodes of the cluster. A pod keeps its name for ever, as a node keeps its id, also
// when its volume is lost.
func (n *node) useStatefulSet(set *statefulset.Set) {
	n.pods = set
	n.opts.cluster.Siblings = set
	if _, err := identity.Read(n.opts.dataDir); err != nil && n.opts.cluster.NodeID == "" {
		n.opts.cluster.NodeID = set.Pod()
	}
	ctx, cancel := context.WithTimeout(context.Background(), volumeTimeout)
	defer cancel()
	dir, err := filepath.Abs(n.opts.dataDir)
	if err == nil {
		n.opts.cluster.EphemeralDir, err = set.Ephemeral(ctx, dir)
	}
	if err != nil {
		n.logger.Warn("Cannot see whether the data directory ends with the pod", "err", err)
	}
}

// keepKey keeps a copy of the key in the data directory, so that a node starts without the API, too. It follows changes: keys are exchanged in a Secret as in a
// file.
func (n *node) keepKey(secret *statefulset.Secret, failures prometheus.Counter) error {
	file := filepath.Join(n.opts.dataDir, "cluster.key")
	n.opts.access.keyFile = file
	update := func(ctx context.Context) error {
		old, _ := os.ReadFile(file) // without it the Secret decides
		fresh := old                // the Secret may have been made anew
		if len(old) == 0 {
			fresh = []byte(wire.NewKey())
		}
		key, err := secret.Entry(ctx, "cluster.key", fresh)
		if err != nil || bytes.Equal(old, key) {
			return err
		}
		if err := os.WriteFile(file+durable.TmpSuffix, key, 0o600); err != nil {
			return err
		}
		return os.Rename(file+durable.TmpSuffix, file)
	}
	ctx, cancel := context.WithTimeout(context.Background(), keyTimeout)
	defer cancel()
	err := runutil.Retry(time.Second, ctx.Done(), func() error {
		err := update(ctx)
		if old, _ := os.ReadFile(file); err != nil && len(old) > 0 {
			n.logger.Warn("The key of the cluster is that of the last start", "err", err)
			return nil
		}
		return err
	})
	if err != nil {
		return fmt.Errorf("the key of the cluster: %w", err)
	}
	n.untilStop(func(life context.Context) {
		for cluster.Sleep(life, keyEvery); life.Err() == nil; cluster.Sleep(life, keyEvery) {
			if err := update(life); err != nil && life.Err() == nil {
				failures.Inc()
				n.logger.Warn("Cannot see whether the key of the cluster has changed", "err", err)
			}
		}
	})
	return nil
}

// passProbe is for api.StatusOptions. An island is as good as it gets while the others are away, and to end it again and again would only make holes.
// A node without a majority may wait for an update that waits for it.
func (n *node) passProbe() func(ctx context.Context, island bool) bool {
	if n.pods == nil {
		return nil
	}
	_, web, _ := net.SplitHostPort(n.server.address().String())
	_, others, _ := net.SplitHostPort(n.opts.cluster.ListenAddress)
	probes := n.pods.Probes(web, others)
	return func(ctx context.Context, island bool) bool {
		return island && probes.StartAwaited(ctx) || !n.cluster.HasMajority() && probes.UpdateAwaited(ctx)
	}
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package kubernetes

// This file keeps a node's copy of the cluster key in step with a Kubernetes Secret.
//
// The key in the Secret always wins, so that it can be rotated there. If the Secret has no key, any
// node with a copy writes that copy back. A node without a copy generates a key only after the other
// nodes have had the time to do so, because a new key would replace theirs without a rotation.

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"time"

	"github.com/prometheus/prometheus/util/runutil"
	corev1 "k8s.io/api/core/v1"

	"github.com/deucaliondb/deucalion/cluster/transport"
	"github.com/deucaliondb/deucalion/internal/durable"
)

const (
	// KeyRefreshInterval is how often a running node must call Refresh.
	KeyRefreshInterval = 30 * time.Second
	// startDelay is the time in which a node that has just started writes its copy back.
	startDelay = 5 * time.Second
	// maxWait is the time in which every running node writes its copy back. It ends the wait for pods
	// that never will, because they cannot start, run Prometheus, or use other credentials.
	maxWait = KeyRefreshInterval + 15*time.Second
	// loadTimeout bounds Load. It outlasts maxWait, and a brief outage of the API.
	loadTimeout = time.Minute
)

var errNoKey = errors.New("neither the Secret nor the data directory has a cluster key")

// Key is the cluster key of one node. It is not safe for concurrent use.
type Key struct {
	set    *Set
	secret *Secret
	file   string
	logger *slog.Logger

	emptySince   time.Time // Since when each read has found no key, or zero.
	startedSince time.Time // Since when awaitedPod has found no pod, or zero.
}

// NewKey returns the Key in the named Secret. The node keeps its copy in file, so that it can also
// start while the Kubernetes API is down.
func NewKey(set *Set, secret, file string, logger *slog.Logger) *Key {
	return &Key{set: set, secret: set.Secret(secret), file: file, logger: logger}
}

// Load returns once the file has a key. It generates the key of a new cluster.
func (k *Key) Load(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, loadTimeout)
	defer cancel()
	return runutil.Retry(time.Second, ctx.Done(), func() error {
		err := k.Refresh(ctx)
		if errors.Is(err, errNoKey) {
			return k.generateIfDue(ctx)
		}
		// The other nodes may be unable to reach the API too, so this time does not count.
		k.emptySince, k.startedSince = time.Time{}, time.Time{}
		if err != nil && len(k.cached()) > 0 {
			k.logger.Warn("Failed to read the cluster key from the Secret; using the copy in the data directory", "err", err)
			return nil
		}
		return err
	})
}

// Refresh copies the key from the Secret to the file, or back if the Secret has none. It never
// generates a key.
func (k *Key) Refresh(ctx context.Context) error {
	return k.sync(ctx, k.cached())
}

// cached returns the node's copy of the key, which is empty on the first start.
func (k *Key) cached() []byte {
	key, _ := os.ReadFile(k.file)
	return key
}

// sync gives the Secret the fallback key unless it has a key, and copies its key to the file.
func (k *Key) sync(ctx context.Context, fallback []byte) error {
	key, err := k.secret.Entry(ctx, "cluster.key", fallback)
	switch {
	case err != nil:
		return err
	case len(key) == 0:
		return errNoKey
	case bytes.Equal(key, k.cached()):
		return nil
	}
	return durable.ReplaceSecret(k.file, key)
}

// generateIfDue generates a key, or returns errNoKey while another node may still write its copy.
func (k *Key) generateIfDue(ctx context.Context) error {
	now := time.Now()
	reason := k.awaitedPod(ctx)
	if k.emptySince.IsZero() {
		k.emptySince = now
		k.logger.Info("The Secret has no cluster key; waiting for another node to write it before generating one", "max_wait", maxWait)
	}
	if reason != "" {
		k.startedSince = time.Time{}
	} else if k.startedSince.IsZero() {
		k.startedSince = now
	}
	switch {
	case reason == "" && now.Sub(k.startedSince) >= startDelay:
		k.logger.Info("Generating a cluster key")
	case now.Sub(k.emptySince) >= maxWait:
		k.logger.Warn("Generating a cluster key, because no other node has written one to the Secret in time", "awaited", reason)
	default:
		return errNoKey
	}
	return k.sync(ctx, []byte(transport.NewKey()))
}

// awaitedPod describes a pod that may have a key and take longer than startDelay to write it. It
// returns "" for the oldest pod of a new installation, once all pods are running.
func (k *Key) awaitedPod(ctx context.Context) string {
	pods, err := k.set.Pods(ctx)
	if err != nil {
		return fmt.Sprintf("the pods are unknown: %v", err)
	}
	self := pods[slices.IndexFunc(pods, func(p corev1.Pod) bool { return p.Name == k.set.Pod() })]
	for _, p := range pods {
		switch {
		case p.Name == self.Name:
		case podReady(&p):
			return fmt.Sprintf("pod %s is ready", p.Name)
		case p.CreationTimestamp.Before(&self.CreationTimestamp):
			return fmt.Sprintf("pod %s is older", p.Name)
		case !running(&p):
			return fmt.Sprintf("pod %s is not running", p.Name)
		}
	}
	return ""
}

func podReady(p *corev1.Pod) bool {
	return slices.ContainsFunc(p.Status.Conditions, func(c corev1.PodCondition) bool {
		return c.Type == corev1.PodReady && c.Status == corev1.ConditionTrue
	})
}

func running(p *corev1.Pod) bool {
	stopped := func(c corev1.ContainerStatus) bool { return c.State.Running == nil }
	containers := p.Status.ContainerStatuses
	return len(containers) > 0 && !slices.ContainsFunc(containers, stopped)
}

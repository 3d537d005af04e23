// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package kubernetes

import (
	"context"
	"errors"
	"net"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	corev1 "k8s.io/api/core/v1"
)

const (
	// probeTimeout leaves time to respond to a probe. The Prometheus Operator's probes time out
	// after 3 seconds.
	probeTimeout = 2 * time.Second
	dialTimeout  = 500 * time.Millisecond
)

// Probes detects the situations in which a node that is not ready must report itself as ready to
// Kubernetes. They arise because a rolling update waits for each pod to be ready, and because the
// Prometheus Operator uses /-/ready for the startup probe as well.
type Probes struct {
	set       *Set
	web, node string // Port numbers of the HTTP API and of the cluster port.

	mu      sync.Mutex // Serializes StartAwaited.
	started time.Time  // When StartAwaited last returned true.
}

// Probes returns a Probes for nodes with the given HTTP and cluster ports. It should be called only
// once, because the result is stateful.
func (s *Set) Probes(web, node string) *Probes { return &Probes{set: s, web: web, node: node} }

// StartAwaited reports whether the pod's startup probe has yet to succeed. Kubernetes eventually
// kills the container if it never does. StartAwaited returns true at most once per minute, because
// the next probe may be a readiness probe, and the pod's status reflects the successful startup
// only after a delay.
func (p *Probes) StartAwaited(ctx context.Context) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if time.Since(p.started) < time.Minute {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	_, pods, err := p.set.pods(ctx)
	if err != nil {
		return false // The next probe retries.
	}
	for _, x := range pods {
		if x.Name == p.set.pod && starting(&x) && !startsOnHealth(&x) {
			p.started = time.Now()
			return true
		}
	}
	return false
}

// UpdateAwaited reports whether this node is waiting for peers that a rolling update has not
// reached yet, which is a deadlock because the update continues only once this pod is ready. This
// happens when the update repairs broken pods, and when the image of running Prometheus servers is
// replaced. Such a server is ready and accepts HTTP connections but refuses connections on the cluster
// port, which a ready node never does.
func (p *Probes) UpdateAwaited(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	set, pods, err := p.set.pods(ctx)
	if err != nil {
		return false
	}
	if repairAwaited(set, p.set.pod, pods, time.Now()) {
		return true
	}
	for _, x := range pods {
		if x.Name != p.set.pod && ready(&x) &&
			dial(ctx, x.Status.PodIP, p.web) == nil && errors.Is(dial(ctx, x.Status.PodIP, p.node), syscall.ECONNREFUSED) {
			return true
		}
	}
	return false
}

// AwaitsOwnUpdate reports whether a rolling update has yet to reach this pod, and all pods that it
// has reached are ready.
func (p *Probes) AwaitsOwnUpdate(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	set, pods, err := p.set.pods(ctx)
	return err == nil && awaitsOwnUpdate(set, p.set.pod, pods)
}

// dial returns nil if a TCP connection to the address succeeds.
func dial(ctx context.Context, ip, port string) error {
	c, err := (&net.Dialer{Timeout: dialTimeout}).DialContext(ctx, "tcp", net.JoinHostPort(ip, port))
	if err != nil {
		return err
	}
	return c.Close()
}

// starting reports whether the pod has a running container whose startup probe has not succeeded. A
// container without a startup probe counts as started as soon as it runs.
func starting(p *corev1.Pod) bool {
	for _, c := range p.Status.ContainerStatuses {
		if c.State.Running != nil && c.Started != nil && !*c.Started {
			return true
		}
	}
	return false
}

// startsOnHealth reports whether the startup probe requests /-/healthy. Each probe of /-/ready is then
// a readiness probe, even if the pod's status does not reflect the startup yet.
func startsOnHealth(p *corev1.Pod) bool {
	return slices.ContainsFunc(p.Spec.Containers, func(c corev1.Container) bool {
		probe := c.StartupProbe
		return probe != nil && probe.HTTPGet != nil && strings.HasSuffix(probe.HTTPGet.Path, "/-/healthy")
	})
}

func ready(p *corev1.Pod) bool {
	return slices.ContainsFunc(p.Status.Conditions, func(c corev1.PodCondition) bool {
		return c.Type == corev1.PodReady && c.Status == corev1.ConditionTrue
	})
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package kubernetes

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
)

const (
	// askTimeout limits the question to one pod.
	askTimeout = 2 * time.Second
	// settleDelay is how long no pod must have had a quorum. It outlasts an election.
	settleDelay = 2 * time.Second
	// turnDelay is added for each lower pod that may be an island which this one cannot reach. Such
	// islands cannot tell each other from a quorum, so they would become ready together, see each
	// other, and start over. The delay outlasts the Operator's probe period of 5 seconds.
	turnDelay = 10 * time.Second
	// apiGrace is how long a decision stays in effect while the Kubernetes API fails.
	apiGrace = 30 * time.Second
)

// AskQuorum asks the pod with the given IP address whether it has a quorum. The error wraps
// syscall.ECONNREFUSED if nothing listens there.
type AskQuorum func(ctx context.Context, ip string) (bool, error)

// LastPod decides whether a node in island mode serves the clients of the Service, which would
// otherwise have no endpoint. It does so while no pod has a quorum.
//
// The Ready condition of another pod cannot show that, because islands that serve are ready too. So
// LastPod asks the pods, and relies on the condition only for those that do not respond.
type LastPod struct {
	set     *Set
	ask     AskQuorum
	serving atomic.Bool

	// The fields below belong to the caller of Check and Reset.
	clearSince time.Time // Since when no obstacle has been found, or zero.
	checkedAt  time.Time // The last successful check.
}

// LastPod returns a LastPod that is not serving.
func (s *Set) LastPod(ask AskQuorum) *LastPod { return &LastPod{set: s, ask: ask} }

// Serving returns the latest decision. It does not block and is safe for concurrent use.
func (l *LastPod) Serving() bool { return l.serving.Load() }

// Reset stops serving. It is called when the node leaves island mode.
func (l *LastPod) Reset() {
	l.serving.Store(false)
	l.clearSince = time.Time{}
}

// Check updates the decision, and returns the reason if the node must not serve. It is called every
// few seconds in island mode. quorum is the number of voters that form a quorum.
func (l *LastPod) Check(ctx context.Context, quorum int) (obstacle string, err error) {
	set, pods, err := l.set.pods(ctx)
	if err != nil {
		if !l.Serving() || time.Since(l.checkedAt) > apiGrace {
			l.Reset()
		}
		return "", fmt.Errorf("list pods: %w", err)
	}
	self, others := l.survey(ctx, set, pods)
	l.checkedAt = time.Now()
	obstacle, turn := findObstacle(self, others, quorum)
	if obstacle != "" {
		l.Reset()
		return obstacle, nil
	}
	if l.clearSince.IsZero() {
		l.clearSince = l.checkedAt
	}
	if time.Since(l.clearSince) >= settleDelay+time.Duration(turn)*turnDelay {
		l.serving.Store(true)
	}
	return "", nil
}

// podState is the state of the node in a pod.
type podState int

const (
	silent podState = iota // It may be running, but does not respond.
	stopped
	withoutQuorum
	withQuorum
)

// sibling is a pod of the StatefulSet.
type sibling struct {
	name     string
	ordinal  int
	revision string
	ready    bool
	state    podState
}

// survey determines the state of the other pods concurrently.
func (l *LastPod) survey(ctx context.Context, set string, pods []corev1.Pod) (self sibling, others []*sibling) {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	var wg sync.WaitGroup
	for _, p := range pods {
		s := &sibling{name: p.Name, revision: p.Labels[appsv1.StatefulSetRevisionLabel], ready: ready(&p)}
		s.ordinal, _ = ordinal(set, p.Name)
		if p.Name == l.set.pod {
			self = *s
			continue
		}
		others = append(others, s)
		wg.Go(func() { s.state = l.stateOf(ctx, &p) })
	}
	wg.Wait()
	return self, others
}

func (l *LastPod) stateOf(ctx context.Context, p *corev1.Pod) podState {
	if !hasAddress(p) {
		return stopped
	}
	hasQuorum, err := l.ask(ctx, p.Status.PodIP)
	running := func(c corev1.ContainerStatus) bool { return c.State.Running != nil }
	switch containers := p.Status.ContainerStatuses; {
	case err == nil && hasQuorum:
		return withQuorum
	case err == nil:
		return withoutQuorum
	case ready(p): // A firewall may refuse connections too.
		return silent
	case errors.Is(err, syscall.ECONNREFUSED), len(containers) > 0 && !slices.ContainsFunc(containers, running):
		return stopped
	}
	return silent
}

// findObstacle returns the reason that self must not serve, or "". turn is the number of pods that
// have precedence if they are islands too.
func findObstacle(self sibling, others []*sibling, quorum int) (obstacle string, turn int) {
	var unknown []*sibling
	for _, o := range others {
		switch {
		case o.state == withQuorum:
			return fmt.Sprintf("pod %s has a quorum", o.name), 0
		// A rolling update replaces a pod once all higher ones are ready. It must not take down a
		// node that the quorum needs.
		case o.ordinal == self.ordinal-1 && o.revision != self.revision && o.state != stopped:
			return fmt.Sprintf("a rolling update would replace pod %s next", o.name), 0
		case o.state == silent:
			unknown = append(unknown, o)
		}
	}
	if len(unknown) < quorum {
		return "", 0
	}
	for _, o := range unknown {
		if o.ready {
			return fmt.Sprintf("pod %s is ready but unreachable, so it may have a quorum", o.name), 0
		}
		if o.ordinal < self.ordinal {
			turn++
		}
	}
	return "", turn
}

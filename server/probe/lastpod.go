// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package probe

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/kubernetes"
	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/transport"
	"github.com/deucaliondb/deucalion/internal/logging"
	"github.com/deucaliondb/deucalion/internal/timeutil"
)

const (
	lastPodInterval = time.Second
	// firstReadyInterval is short, so that a brief period of readiness is not missed.
	firstReadyInterval = 50 * time.Millisecond
)

// LastPodOptions configure a LastPod.
type LastPodOptions struct {
	// Pods is nil outside Kubernetes.
	Pods *kubernetes.Set
	Ask  kubernetes.AskQuorum
	Node *cluster.Node
	// IslandNotice returns "" unless the node is in island mode.
	IslandNotice func() string
	Logger       *slog.Logger
	Registerer   prometheus.Registerer
}

// LastPod lets a node in island mode pass the readiness probe while no pod has a quorum. The check
// runs in the background, because it takes longer than a probe may.
type LastPod struct {
	last         *kubernetes.LastPod
	node         *cluster.Node
	islandNotice func() string
	logger       *slog.Logger
	serving      prometheus.Gauge
	failures     prometheus.Counter
}

// NewLastPod returns nil if o.Pods is nil, but registers its metrics in any case.
func NewLastPod(o LastPodOptions) *LastPod {
	metrics := promauto.With(o.Registerer)
	gauge := metrics.NewGauge(prometheus.GaugeOpts{
		Name: "deucalion_island_serving",
		Help: "Whether this node passes the Kubernetes readiness probe in island mode, because no pod has a quorum.",
	})
	failures := metrics.NewCounter(prometheus.CounterOpts{
		Name: "deucalion_island_serving_check_failures_total",
		Help: "Total number of times that this node, in island mode, could not list the pods of its StatefulSet.",
	})
	if o.Pods == nil {
		return nil
	}
	return &LastPod{last: o.Pods.LastPod(o.Ask), node: o.Node, islandNotice: o.IslandNotice, logger: o.Logger, serving: gauge, failures: failures}
}

// Serving reports whether the node passes the readiness probe. It is for api.StatusOptions.LastPod.
func (l *LastPod) Serving() bool { return l.last.Serving() && l.islandNotice() != "" }

// Run keeps Serving current until ctx is done.
func (l *LastPod) Run(ctx context.Context) {
	var limiter logging.Limiter
	// A node that has never been ready may lack data, and may be the broken result of a rolling
	// update, which must stop there.
	for ctx.Err() == nil && l.node.Ready() != nil {
		timeutil.Sleep(ctx, firstReadyInterval)
	}
	for logged := ""; ctx.Err() == nil; timeutil.Sleep(ctx, lastPodInterval) {
		if l.islandNotice() == "" || l.node.Ready() == nil { // Islands on low disks are ready.
			l.last.Reset()
			l.serving.Set(0)
			logged = ""
			continue
		}
		wasServing := l.last.Serving()
		obstacle, err := l.last.Check(ctx, peers.Majority(len(l.node.Roster.Voters())))
		switch {
		case err != nil && ctx.Err() == nil:
			l.failures.Inc()
			if limiter.Allow("check") {
				l.logger.Warn("Cannot check whether another pod has a quorum, will retry", "err", err)
			}
		case obstacle != "" && obstacle != logged:
			logged = obstacle
			l.logger.Info("Failing the readiness probe in island mode", "reason", obstacle)
		case l.last.Serving() && !wasServing:
			logged = ""
			l.logger.Warn("No pod has a quorum; passing the readiness probe and serving queries in island mode")
		}
		if l.last.Serving() {
			l.serving.Set(1)
		} else {
			l.serving.Set(0)
		}
	}
}

// AskQuorum returns a function that asks another pod whether it has a quorum. It asks on both
// ports, because a network policy may block only the cluster port. readyPath is the path of the
// readiness check, which reports the true state to all clients but the kubelet.
func AskQuorum(calls *transport.RPC, httpAddr, clusterAddr, readyPath string, useTLS bool) kubernetes.AskQuorum {
	_, httpPort, _ := net.SplitHostPort(httpAddr)
	_, clusterPort, _ := net.SplitHostPort(clusterAddr)
	// Like the kubelet, the check sends no credentials and does not verify the certificate, which is
	// not issued for the pod's address.
	t := &http.Transport{DisableKeepAlives: true, TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}
	scheme := "http://"
	if useTLS {
		scheme = "https://"
	}
	return func(ctx context.Context, ip string) (bool, error) {
		pollCtx, cancel := context.WithTimeout(ctx, peers.StaleAfter) // Leaves time for the other port.
		defer cancel()
		report, pollErr := protocol.ReportCall.Single().DoAt(pollCtx, calls, net.JoinHostPort(ip, clusterPort), protocol.ReportRequest{})
		if pollErr == nil {
			return report.Hears != "", nil
		}
		req, err := http.NewRequestWithContext(ctx, http.MethodGet, scheme+net.JoinHostPort(ip, httpPort)+readyPath, http.NoBody)
		if err != nil {
			return false, err
		}
		resp, err := t.RoundTrip(req)
		if err != nil {
			return false, errors.Join(pollErr, err)
		}
		defer resp.Body.Close()
		if resp.StatusCode != http.StatusOK && resp.StatusCode != http.StatusServiceUnavailable {
			return false, fmt.Errorf("readiness check: %s", resp.Status) // It requires a password.
		}
		return resp.StatusCode == http.StatusOK, nil
	}
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"bytes"
	"context"
	"fmt"
	"net/http"
	"os"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/testkit/simnet"
	"github.com/deucaliondb/deucalion/test/testkit/testseed"
)

// TestOnCall gives a cluster and an HA pair of Prometheus servers the same faults, while services
// fail and recover. An undisturbed Prometheus decides which notifications are true.
//
//   - No true page of the pair is missing or over a minute later, except for pushed series during a
//     quorum loss. Those page 30 seconds after it, if the problem has lasted until then.
//   - A sum over scraped and pushed series never pages falsely.
//   - Over all seeds, the cluster sends no more false notifications than the pair. A notification
//     is false if it pages without cause, or resolves an alert that is still true.
//
// The faults are onCallEvents. The rules read pushed and scraped series, recorded ratios, joins,
// silent senders, replaced pods and batch jobs. A model of Alertmanager groups and expires the
// alerts. The Prometheus servers (stockServer) scrape and evaluate at the same times as the
// cluster, and need no time to replay a WAL.
//
// It logs each differing notification, and the tables for test/bench/README.md.
func TestOnCall(t *testing.T) {
	events := onCallEvents
	if testing.Short() {
		events = events[:3]
	}
	score := newOnCallScore()
	for _, seed := range testseed.List(t, runCount(t)) {
		t.Run(fmt.Sprintf("seed=%d", seed), func(t *testing.T) {
			inWorld(t, seed, len(events), func(w *world) { runOnCall(w, events, score) })
		})
	}
	t.Logf("all seeds:\n%s", score)
	require.Positive(t, score.pages, "pages of the reference")
	require.LessOrEqual(t, score.cluster[notificationFalse], score.pair[notificationFalse], "false notifications of the cluster and the pair")
}

// onCallEvent is something that happens to both the cluster and the pair.
type onCallEvent struct {
	name string
	gap  time.Duration // The shortest time from its start to that of the next event.
	do   func(*onCall, *injection)
}

var onCallEvents = []onCallEvent{
	{"a restart of all", 2 * time.Minute, func(o *onCall, _ *injection) {
		o.takeDown(o.w.machines, o.pair, 5*time.Second, o.shutDown)
	}},
	{"a power cut", 3 * time.Minute, func(o *onCall, _ *injection) {
		o.takeDown(o.w.machines, o.pair, time.Minute, o.cutPower)
	}},
	{"a cut-off node", 3 * time.Minute, func(o *onCall, s *injection) { o.isolate(130*time.Second, s.randomMachine()) }},
	{"a reboot of the leader", 2 * time.Minute, func(o *onCall, s *injection) {
		o.takeDown([]*machine{s.leader}, o.pair[:1], 70*time.Second, o.shutDown)
	}},
	{"a reboot of two nodes", 6 * time.Minute, func(o *onCall, s *injection) {
		o.takeDown([]*machine{s.randomMachine(), s.followers[1]}, o.pair[1:], 190*time.Second, o.shutDown)
	}},
	{"a flapping switch", 4 * time.Minute, (*onCall).flap},
	{"a rolling restart", time.Minute, (*onCall).restartInTurn},
	{"a reload with a new job", time.Minute, (*onCall).reload},
}

// onCall is one run of TestOnCall.
type onCall struct {
	w            *world
	pager        *onCallPager // Of the cluster.
	reference    *stockServer
	pair         []*stockServer
	events       []pastEvent
	quorumLosses []period
}

type pastEvent struct {
	period
	name string
}

func runOnCall(w *world, events []onCallEvent, score *onCallScore) {
	o := &onCall{w: w, pager: newOnCallPager()}
	defer o.serve()()
	o.configure("app", "db", "probe")
	w.startCluster()
	defer w.stopAll()
	o.reference = startStockServer(w, 1, newOnCallPager())
	pairPager := newOnCallPager()
	o.pair = []*stockServer{startStockServer(w, 2, pairPager), startStockServer(w, 3, pairPager)}
	for _, s := range o.stockServers() {
		defer s.close()
	}
	w.awaitHealthy()
	defer o.startSenders()()

	// Events start at fixed times, so that the length of an election does not shift the later ones.
	// They start just after a full second, to which the cluster defers its evaluations, so that both
	// sides have evaluated the same slots.
	next := simulationStart.Add(3*time.Minute + 50*time.Millisecond)
	for _, i := range w.rng(21, 0).Perm(len(events)) {
		s := &injection{w: w, rng: w.rng(0, i)}
		time.Sleep(time.Until(next))
		s.findLeader()
		events[i].do(o, s)
		event := pastEvent{period{next, time.Now()}, events[i].name}
		o.events = append(o.events, event)
		w.Logf("%s%s%s, leader %s", event.period, faultMark, event.name, s.leader.id)
		w.awaitHealthy()
		next = next.Add(events[i].gap + upTo(s.rng, time.Minute).Truncate(time.Second))
	}
	time.Sleep(time.Until(next) + 2*pageTolerance)
	o.check(score)
}

func (o *onCall) stockServers() []*stockServer { return append([]*stockServer{o.reference}, o.pair...) }

// serve starts the exporters, and the Alertmanager of the cluster.
func (o *onCall) serve() (stop func()) {
	mux := http.NewServeMux()
	mux.HandleFunc("/metrics/{job}/{service}", onCallApps{o.w}.serveMetrics)
	mux.Handle("/api/v2/alerts", o.pager)
	l, err := o.w.net.Host(fleetHost, fleetIP).Listen(fleetIP + ":80")
	require.NoError(o.w, err)
	server := &http.Server{Handler: mux}
	go func() { _ = server.Serve(l) }() // Serve returns ErrServerClosed.
	return func() { _ = server.Close() }
}

// configure writes the configuration of all servers. The external label varies the scrape offsets.
func (o *onCall) configure(jobs ...string) {
	w := o.w
	require.NoError(w, os.WriteFile(w.rulePath(), fmt.Appendf(nil, onCallRules, len(jobs)), 0o644))
	w.config = fmt.Sprintf(`
global: {scrape_interval: %s, evaluation_interval: %[1]s, external_labels: {seed: '%d'}}
rule_files: [%s]
alerting: {alertmanagers: [{static_configs: [{targets: ['%s:80']}]}]}
scrape_configs:
`, scrapeInterval, w.seed, w.rulePath(), fleetIP)
	for _, job := range jobs {
		w.config += serviceJob(job)
	}
}

// startSenders gives each sender one queue for the cluster, and one for each Prometheus.
func (o *onCall) startSenders() (stop func()) {
	ctx, cancel := context.WithCancel(o.w.Context())
	var queues sync.WaitGroup
	s := onCallApps{o.w}
	for i, collect := range []func(*pushBatch){s.collectAgent, s.collectPods} {
		first := simulationStart.Add(upTo(o.w.rng(22, i), scrapeInterval))
		queues.Go(func() { s.push(ctx, first, collect, o.newBalancer()) })
		for _, server := range o.stockServers() {
			queues.Go(func() { s.push(ctx, first, collect, server.push) })
		}
	}
	return func() {
		cancel()
		queues.Wait()
	}
}

// newBalancer returns a function that pushes to the ready nodes in turn.
func (o *onCall) newBalancer() pushFunc {
	turn := 0
	return func(ctx context.Context, body []byte) (status int) {
		ctx, cancel := context.WithTimeout(ctx, pushTimeout)
		defer cancel()
		for range o.w.machines {
			turn++
			err := o.w.machines[turn%len(o.w.machines)].use(func(p *process) error {
				if err := p.cluster.Ready(); err != nil {
					return err
				}
				status = p.call(ctx, http.MethodPost, "/api/v1/write", pushHeader(), bytes.NewReader(body)).Code
				return nil
			})
			if err == nil {
				return status
			}
		}
		return http.StatusServiceUnavailable
	}
}

func (*onCall) shutDown(machines []*machine) {
	var stopping sync.WaitGroup
	for _, m := range machines {
		stopping.Go(m.stop)
	}
	stopping.Wait()
	// A machine keeps its network for a moment after its services have stopped. The remaining node
	// resends the firing alerts only if a refused connection shows that its peers have no quorum.
	time.Sleep(100 * time.Millisecond)
}

func (*onCall) cutPower(machines []*machine) {
	for _, m := range machines {
		m.kill(true)
	}
}

// takeDown stops nodes and replicas of the pair together, and starts them together after d.
func (o *onCall) takeDown(machines []*machine, replicas []*stockServer, d time.Duration, stop func([]*machine)) {
	from := time.Now()
	for _, r := range replicas {
		r.stop()
	}
	stop(machines)
	o.isolate(time.Until(from.Add(d)), machines...)
	for _, r := range replicas {
		r.start()
	}
	o.w.restartStopped()
	if len(machines) > 1 {
		o.endQuorumLoss(from)
	}
}

// isolate cuts each of the machines off from its peers for d. The pair has no such links to lose.
func (o *onCall) isolate(d time.Duration, machines ...*machine) {
	var flows []simnet.Flow
	for _, m := range machines {
		flows = append(flows, o.w.flowsAround(m)...)
	}
	o.w.net.Cut(false, flows...)
	time.Sleep(d)
	o.w.net.Cut(false)
}

// endQuorumLoss waits for a leader, and records the quorum loss.
func (o *onCall) endQuorumLoss(from time.Time) {
	leads := func(m *machine) bool { return m.running.Load().cluster.Roster.IsLeader() }
	for repaired := time.Now(); !slices.ContainsFunc(o.w.machines, leads); time.Sleep(100 * time.Millisecond) {
		require.Less(o.w, time.Since(repaired), progressTimeout, "time without a leader after the fault")
	}
	o.quorumLosses = append(o.quorumLosses, period{from, time.Now()})
}

func (o *onCall) flap(*injection) {
	const length = 20 * time.Second
	from := time.Now()
	for range 3 {
		time.Sleep(time.Until(from))
		o.isolate(length, o.w.machines...)
		o.endQuorumLoss(from)
		from = from.Add(2 * length)
	}
}

func (o *onCall) restartInTurn(s *injection) {
	from := time.Now()
	for i, m := range append(s.followers, s.leader) {
		time.Sleep(time.Until(from))
		if i < len(o.pair) {
			o.pair[i].stop()
			o.pair[i].start()
		}
		m.stop()
		o.w.awaitHealthy()
		from = from.Add(10 * time.Second)
	}
}

func (o *onCall) reload(*injection) {
	o.configure("app", "db", "probe", "new-app")
	for _, s := range o.stockServers() {
		s.loadConfig()
	}
	for _, m := range o.w.machines {
		require.NoError(o.w, m.use((*process).loadConfig))
	}
}

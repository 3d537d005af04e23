// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/common/expfmt"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster/health"
	"github.com/deucaliondb/deucalion/server"
	"github.com/deucaliondb/deucalion/test/testkit/simnet"
)

const (
	shippedInterval = 15 * time.Second // of scrapes and rules, as in the shipped configurations
	// shippedFaultTime exceeds the "for" of the alerts about availability and configuration.
	shippedFaultTime = 18 * time.Minute
	// shippedCalmTime lets DeucalionNodeDown end, which would uncover a symptom that outlasts it.
	shippedCalmTime = 8 * time.Minute
	outsideHost     = "outside Prometheus"
)

// alertedFault is a fault, and all alerts that the receiver gets during and after it.
type alertedFault struct {
	name string
	// inject gets the leader. If it is nil, the gray fault of the same name is used.
	inject func(p *phase, leader *machine)
	// want is a list with commas. LEADER, FIRST and SECOND are the leader and the followers before
	// the fault. LOWER is the lower ID of the first two.
	want        string
	wantOutside string        // if not empty, replaces want for the outside Prometheus
	onAll       bool          // whether inject is called for every node
	lasts       time.Duration // 0 means shippedFaultTime
	maxSeries   int64
	short       bool // whether it runs with -short
}

const (
	leaderDown     = "warning NodeDown LEADER"
	leaderDegraded = "warning NodeDegraded LEADER "
)

var alertedFaults = []alertedFault{
	{name: "restarts", lasts: time.Minute, inject: func(p *phase, _ *machine) {
		for _, m := range p.machines {
			m.stop()
			time.Sleep(30 * time.Second)
			p.awaitHealthy()
		}
		for _, m := range p.machines {
			m.kill(false)
		}
	}},
	{name: "stop", want: leaderDown, inject: func(_ *phase, m *machine) { m.stop() }},
	{name: "crash", want: leaderDown, inject: func(_ *phase, m *machine) { m.kill(false) }},
	{name: "pause", want: leaderDown, inject: func(_ *phase, m *machine) { m.pauseProcess(shippedFaultTime) }},
	{name: "cut off", want: leaderDown, short: true, inject: cutOffFromPeers},
	{name: "cut off beyond the longest hold", want: leaderDown, lasts: 80 * time.Minute, inject: cutOffFromPeers},
	{name: "follower cut off", want: "warning NodeDown FIRST", inject: func(p *phase, _ *machine) { cutOffFromPeers(p, p.healthy[0]) }},
	{name: "unplugged", want: leaderDown, inject: func(p *phase, m *machine) { p.net.Cut(false, allFlowsOf(p, m)...) }},
	{name: "no inbound connections", want: leaderDown},
	{name: "no outbound connections", want: leaderDown},
	{name: "cut link", want: "warning NodeDegraded LOWER broken_link"},
	{name: "blocked HTTP port", wantOutside: leaderDown, inject: func(p *phase, m *machine) {
		p.block(simnet.Flow{From: outsideHost, To: m.id})
	}},
	{name: "hung disk", want: leaderDown, inject: func(_ *phase, m *machine) { m.pauseDisk(shippedFaultTime) }},
	{name: "large packets vanish", want: leaderDown, wantOutside: "warning NodeNotReady LEADER", inject: func(p *phase, m *machine) {
		(&injection{w: p.world}).dropLargePackets(p.flowsAround(m))
	}},
	{name: "wrong credentials for the targets", want: leaderDegraded + "cannot_scrape"},
	{name: "missing ca_file", want: leaderDegraded + "cannot_scrape"},
	{name: "no targets discovered", want: leaderDegraded + "discovery_differs"},
	{name: "different job", want: leaderDegraded + "scrape_config_differs", inject: func(p *phase, m *machine) {
		common := p.config
		p.config = strings.Replace(common, "job_name: gray,", "job_name: gray, metrics_path: /other,", 1)
		p.reload(m)
		p.config = common
	}},
	{name: "slow fsync", want: leaderDegraded + "slow_fsync"},
	{name: "no file descriptors", want: leaderDown, inject: exhaustDescriptors},
	{name: "different rules", want: leaderDegraded + "rules_differ"},
	{name: "firewall towards the Alertmanager", want: leaderDegraded + "cannot_notify"},
	{name: "wrong credentials for the remote_write endpoint", want: leaderDegraded + "cannot_remote_write"},
	{name: "missing remote_write section", want: leaderDegraded + "remote_write_differs"},
	{name: "no bucket access", want: leaderDegraded + "bucket_access"},
	{name: "wrong clock", want: leaderDegraded + "clock", inject: func(_ *phase, m *machine) { m.clockSkew.Store(int64(time.Minute)) }},
	{name: "full disk", want: "critical DiskLow LEADER", inject: func(_ *phase, m *machine) { m.fillDisk() }},

	{
		name: "full disk", onAll: true, inject: func(_ *phase, m *machine) { m.fillDisk() },
		want: "critical DiskLow LEADER,critical DiskLow FIRST,critical DiskLow SECOND",
	},
	{name: "quorum loss", want: "critical NoQuorum SECOND", inject: func(p *phase, m *machine) {
		m.kill(false)
		p.healthy[0].kill(false)
	}},
	// The warning about the first node must not delay the page.
	{name: "second crash", want: leaderDown + ",critical NoQuorum SECOND", lasts: 4 * time.Minute, inject: func(p *phase, m *machine) {
		m.kill(false)
		time.Sleep(5 * time.Minute)
		p.healthy[0].kill(false)
	}},
	{name: "kill", onAll: true, wantOutside: "critical AllNodesDown", inject: func(_ *phase, m *machine) { m.kill(false) }},
	{name: "firewall towards the remote_write endpoint", onAll: true, want: "warning RemoteWriteBehind"},
	{name: "wrong credentials for the remote_write endpoint", onAll: true, want: "warning RemoteWriteLosing"},
	{name: "failing rule", onAll: true, want: "warning RulesFailing", inject: func(p *phase, m *machine) {
		p.reloadRules(m, p.rules+"- {name: bad, rules: [{record: bad, expr: up + on () up}]}\n")
	}},
	{name: "scrape above the series limit", maxSeries: 2000, want: "critical NewSeriesRefused", inject: func(p *phase, _ *machine) {
		p.services.trouble.Store(3000)
	}},
}

func cutOffFromPeers(p *phase, m *machine) { p.net.Cut(false, p.flowsAround(m)...) }

func allFlowsOf(p *phase, m *machine) []simnet.Flow {
	flows := p.flowsAround(m)
	for _, host := range []service{scrapeTargets, alertmanager, remoteStore, outsideHost} {
		flows = append(flows, simnet.Flow{From: m.id, To: string(host)}, simnet.Flow{From: string(host), To: m.id})
	}
	return flows
}

// exhaustDescriptors lets m open and accept no connections. The real limit would hit all nodes,
// because they share a process.
func exhaustDescriptors(p *phase, m *machine) {
	p.block(allFlowsOf(p, m)...)
	end := time.Now().Add(shippedFaultTime)
	m.running.Load().cluster.Health.AddHealthCheck(health.FileDescriptors, func() health.Result {
		if time.Now().Before(end) {
			return health.Degradedf("out of file descriptors")
		}
		return health.OK()
	})
}

// TestShippedAlerts checks that one fault sends one notification. The cluster and a separate
// Prometheus both scrape the nodes and evaluate the shipped alerts, each for its own Alertmanager.
func TestShippedAlerts(t *testing.T) {
	alerts, err := os.ReadFile("../../deploy/prometheus/deucalion-alerts.yml")
	require.NoError(t, err)
	text, err := os.ReadFile("../../deploy/alertmanager/inhibit-rules.yml")
	require.NoError(t, err)
	inhibitions := parseInhibitions(t, string(text))
	for _, f := range alertedFaults {
		if testing.Short() && !f.short {
			continue
		}
		if f.inject == nil {
			f.inject = grayFaults[slices.IndexFunc(grayFaults, func(g grayFault) bool { return g.name == f.name })].inject
		}
		if f.onAll {
			f.name += string(onAll)
		}
		t.Run(f.name, func(t *testing.T) {
			inWorld(t, 1, 1, func(w *world) { w.runAlertedFault(f, string(alerts), inhibitions) })
		})
	}
}

func (w *world) runAlertedFault(f alertedFault, alerts string, inhibitions []inhibition) {
	inside, outside := newInhibitingReceiver(inhibitions), newInhibitingReceiver(inhibitions)
	g, stop := w.startSelfMonitoring(alerts, f.maxSeries, inside)
	defer stop()
	ctx, cancel := context.WithCancel(w.Context())
	var wait sync.WaitGroup
	defer wait.Wait()
	defer cancel()
	wait.Go(func() { w.monitorFromOutside(ctx, alerts, outside) })
	wait.Go(func() {
		for ; ctx.Err() == nil; pause(ctx, time.Second) {
			inside.flush()
			outside.flush()
		}
	})
	time.Sleep(2 * time.Minute)

	p := &phase{grayRun: g, plannedPhase: plannedPhase{scope: onLeader}, rng: w.rng(10, 0)}
	p.chooseNodes()
	names := strings.NewReplacer("LEADER", p.leader.id, "FIRST", p.healthy[0].id, "SECOND", p.healthy[1].id,
		"LOWER", min(p.leader.id, p.healthy[0].id))
	if f.onAll {
		p.faulty = w.machines
	}
	for _, m := range p.faulty {
		f.inject(p, m)
	}
	time.Sleep(cmp.Or(f.lasts, shippedFaultTime))
	g.repair()
	w.awaitHealthy()
	time.Sleep(shippedCalmTime)
	cancel()
	wait.Wait()

	check := func(sender, list string, r *inhibitingReceiver) {
		want := strings.FieldsFunc(names.Replace(list), func(c rune) bool { return c == ',' })
		assert.ElementsMatch(w, want, r.received, "want %q, but the %s sent %q", want, sender, r.received)
	}
	check("cluster", f.want, inside)
	check(outsideHost, cmp.Or(f.wantOutside, f.want), outside)
}

// startSelfMonitoring starts the cluster of TestGrayFailures with two more jobs: the nodes
// themselves, and a target with as many series as services.trouble says.
func (w *world) startSelfMonitoring(alerts string, maxSeries int64, receiver http.Handler) (g *grayRun, stop func()) {
	const standing = "- {name: standing, rules: [{alert: Standing, expr: vector(1)}]}\n"
	services, stopServices := startServices(w)
	g = &grayRun{world: w, services: services, rules: alerts + standing, setups: map[*machine]*nodeSetup{}}
	var servers []*http.Server
	serve := func(host *simnet.Host, address string, h http.HandlerFunc) {
		l, err := host.Listen(address)
		require.NoError(w, err)
		server := &http.Server{Handler: h}
		servers = append(servers, server)
		go func() { _ = server.Serve(l) }() // Serve fails when the listener is closed.
	}
	serve(w.net.Host(string(alertmanager), alertmanagerIP), alertmanagerIP+":9094", receiver.ServeHTTP)
	serve(w.net.Host(string(scrapeTargets), targetIP), targetIP+":7000", func(out http.ResponseWriter, _ *http.Request) {
		for i := range services.trouble.Load() {
			fmt.Fprintf(out, "grown{i=\"%d\"} 1\n", i)
		}
	})
	w.editOptions = func(p *process, o *server.Config) {
		o.Storage.MaxSeries = maxSeries
		o.Storage.Options.FreezeSamples = 100_000
		serve(p.host, p.m.ip+":9091", p.m.metricsHandler(alerts))
	}
	jobs := ", {job_name: grown, static_configs: [{targets: ['" + targetIP + ":7000']}]}, {job_name: deucalion, static_configs: ["
	for i := range 3 {
		jobs += fmt.Sprintf("{targets: ['10.0.0.%d:9091'], labels: {instance: n%[1]d}},", i+1)
	}
	w.config = strings.NewReplacer(":9093", ":9094", "]\nalerting:", jobs+"]}]\nalerting:").Replace(grayConfig(w.rulePath(), shippedInterval))
	w.bucket, w.editConfig = newFlakyBucket(w.rng(5, 0)), g.applySetup
	w.startCluster()
	w.awaitHealthy()
	return g, func() {
		w.stopAll()
		stopServices()
		for _, server := range servers {
			_ = server.Close()
		}
		time.Sleep(2 * time.Hour) // Abandoned dials back off for as long as the network was cut.
	}
}

// metricsHandler serves those metrics of the node that the alerts mention. Scraping all of
// /metrics would take most of the test's time.
func (m *machine) metricsHandler(alerts string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		var text strings.Builder
		err := m.use(func(p *process) error {
			families, err := p.registry.Gather()
			for _, f := range families {
				if err == nil && strings.Contains(alerts, f.GetName()) {
					_, err = expfmt.MetricFamilyToText(&text, f)
				}
			}
			return err
		})
		if err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		}
		fmt.Fprint(w, text.String())
	}
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package hapair

import (
	"fmt"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
	"github.com/deucaliondb/deucalion/test/framework/netns"
)

// A machine is a network namespace with a node or a Prometheus server.
type machine struct {
	*local.Server
	host *netns.Host
}

// A deployment is a cluster or a pair, with its own targets and Alertmanagers.
type deployment struct {
	machines []machine
	cluster  *local.Cluster // Nil for a pair.
	central  *netns.Host    // Runs the central Alertmanager.
	fleet    *fleet
	pager    *pager
	ruleFile string
}

// starting spaces the deployments, so that their starts and faults do not compete for the CPUs.
var starting sync.Mutex

func startCluster(t *testing.T, e exporters, f fault) *deployment {
	d := prepare(t, e, f, 3)
	options := local.ClusterOptions{Dir: t.ArtifactDir(), Flags: []string{d.configFlag(t, "")}}
	for _, m := range d.machines {
		options.Hosts = append(options.Hosts, local.Host{Addr: m.host.Addr, Command: m.host.Command()})
	}
	d.cluster = harness.Prepare(t, options)
	harness.Start(t, d.cluster)
	for i, node := range d.cluster.Nodes {
		d.machines[i].Server = node
	}
	return d
}

func startPair(t *testing.T, e exporters, f fault, stock string) *deployment {
	d := prepare(t, e, f, 2)
	for i, m := range d.machines {
		config := d.configFlag(t, fmt.Sprintf("replica: r%d", i))
		server := startOn(t, m.host, stock, config, "--storage.tsdb.path="+t.TempDir())
		server.Addr = m.host.Addr + ":9090"
		harness.WaitReady(t, server)
		d.machines[i].Server = server
	}
	return d
}

// prepare starts all of a deployment except its servers.
func prepare(t *testing.T, e exporters, f fault, machines int) *deployment {
	starting.Lock()
	time.AfterFunc(10*time.Second, starting.Unlock)

	network, err := netns.Create(machines + 1)
	require.NoError(t, err)
	t.Cleanup(func() { assert.NoError(t, network.Close()) })
	d := &deployment{
		central:  network.Hosts[machines],
		fleet:    startFleet(t, network.Addr, e, f.hitsSite),
		pager:    &pager{},
		ruleFile: writeFile(t, "rules.yml", rules()),
	}
	config := writeFile(t, "alertmanager.yml", fmt.Sprintf(`
route: {receiver: pager, group_by: ['...'], group_wait: 0s, group_interval: 2s}
receivers: [{name: pager, webhook_configs: [{url: "http://%s"}]}]
`, serve(t, network.Addr, d.pager)))
	for _, host := range network.Hosts {
		// The Alertmanagers form no cluster, whose peer timeouts would hide the servers' delays.
		startOn(t, host, harness.Installed(t, "prometheus-alertmanager"),
			"--config.file="+config, "--storage.path="+t.TempDir(), "--cluster.listen-address=")
	}
	for _, host := range network.Hosts[:machines] {
		startOn(t, host, harness.Installed(t, "prometheus-node-exporter"), nodeExporterFlags("127.0.0.1:9100")...)
		d.machines = append(d.machines, machine{host: host})
	}
	return d
}

func (d *deployment) configFlag(t *testing.T, externalLabels string) string {
	return "--config.file=" + writeFile(t, "prometheus.yml", fmt.Sprintf(`
global: {external_labels: {%s}}
rule_files: [%q]
alerting:
  alert_relabel_configs: [{action: labeldrop, regex: replica}]
  alertmanagers: [{static_configs: [{targets: ["localhost:9093", "%s:9093"]}]}]
scrape_configs:
- {job_name: machine, scrape_interval: %s, static_configs: [{targets: ["localhost:9100"]}]}
%s`, externalLabels, d.ruleFile, d.central.Addr, shortInterval, d.fleet.scrapeConfigs()))
}

// startOn runs a program on host until the test finishes.
func startOn(t *testing.T, host *netns.Host, bin string, flags ...string) *local.Server {
	name := filepath.Base(bin) + "-" + host.Addr
	s := &local.Server{Name: name, Log: filepath.Join(t.ArtifactDir(), name+".log")}
	s.SetBinary(bin)
	s.SetFlags(flags...)
	s.Wrap(host.Command()...)
	require.NoError(t, s.Start())
	t.Cleanup(func() {
		if !assert.True(t, s.Running(), "%s has exited", name) {
			harness.InspectLog(t, name, s.Log)
		}
		assert.NoError(t, s.Kill())
	})
	return s
}

// leaderFirst returns the machines, beginning with the leader if there is one.
func (d *deployment) leaderFirst(t *testing.T) []machine {
	if d.cluster == nil {
		return d.machines
	}
	i := slices.Index(d.cluster.Nodes, harness.Leader(t, d.cluster))
	return slices.Concat(d.machines[i:], d.machines[:i])
}

// replicas returns one machine for each independent copy of the data.
func (d *deployment) replicas() []machine {
	if d.cluster == nil {
		return d.machines
	}
	return d.machines[:1]
}

// localInstance returns the instance label that a cluster gives to the machine's node exporter.
func (m machine) localInstance() string { return m.Name + ":9100" }

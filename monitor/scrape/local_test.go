// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape

import (
	"log/slog"
	"net/netip"
	"strings"
	"testing"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/config"
	_ "github.com/prometheus/prometheus/discovery/moby"
	"github.com/prometheus/prometheus/discovery/targetgroup"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/scrape"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/monitor/scrape/assign"
)

// publicLabels returns the labels, except job, of the targets that node self scrapes. The nodes n1
// and n2 are on different machines.
func publicLabels(t *testing.T, c *catalog, self string, members ...string) []string {
	t.Helper()
	s := spread(self, members...)
	s.Machines = assign.MachinesOf(map[string]string{"n1": "a", "n2": "b"})
	sets, _ := c.ownTargets(s)
	b := labels.NewBuilder(labels.EmptyLabels())
	out := []string{}
	for _, target := range sets["j"] {
		ls, err := scrape.PopulateLabels(b, target.job, target.own, target.group)
		require.NoError(t, err)
		public := scrape.NewTarget(ls, target.job, target.own, target.group).Labels(b)
		out = append(out, strings.Trim(labels.NewBuilder(public).Del("job").Labels().String(), "{}"))
	}
	return out
}

// A target with an address like localhost is scraped once per machine, and its labels identify the
// machine. Any other target is scraped by a single node.
func TestLocalTargets(t *testing.T) {
	const blackbox = `  params: {module: [icmp]}
  relabel_configs:
  - {source_labels: [__address__], target_label: __param_target}
  - {source_labels: [__param_target], target_label: instance}
  - {target_label: __address__, replacement: '127.0.0.1:9115'}`
	const docker = "  docker_sd_configs: [{host: 'HOST'}]"
	container := model.LabelSet{model.AddressLabel: "172.17.0.2:80", containerLabel: "c0ffee"}
	address := func(a model.LabelValue) model.LabelSet { return model.LabelSet{model.AddressLabel: a} }
	for name, test := range map[string]struct {
		yaml   string
		target model.LabelSet
		want   string // The labels on n2, or "" if the target is not local.
	}{
		"localhost":                   {"", address("localhost:9100"), `instance="n2:9100"`},
		"upper case and trailing dot": {"", address("LocalHost.:9100"), `instance="n2:9100"`},
		"subdomain of localhost":      {"", address("node.localhost:9100"), `instance="n2:9100"`},
		"without a port":              {"", address("localhost"), `instance="n2"`},
		"Debian's IPv6 name":          {"", address("ip6-localhost:9100"), `instance="n2:9100"`},
		"container host":              {"", address("host.docker.internal:9100"), `instance="n2:9100"`},
		"loopback":                    {"", address("127.0.0.1:9100"), `instance="n2:9100"`},
		"IPv6 loopback":               {"", address("[::1]:9100"), `instance="n2:9100"`},
		"IPv4 in IPv6":                {"", address("[::ffff:127.0.0.1]:9100"), `instance="n2:9100"`},
		"any address":                 {"", address("0.0.0.0:9100"), `instance="n2:9100"`},
		"any IPv6 address":            {"", address("[::]:9100"), `instance="n2:9100"`},
		"another loopback":            {"", address("127.0.1.1:9100"), `deucalion_node="n2", instance="127.0.1.1:9100"`},
		"cloud metadata":              {"", address("169.254.169.254:80"), `deucalion_node="n2", instance="169.254.169.254:80"`},
		"link-local":                  {"", address("[fe80::1%eth0]:9100"), `deucalion_node="n2", instance="[fe80::1%eth0]:9100"`},
		"a host":                      {"", address("web1:9100"), ""},
		"an address":                  {"", address("10.0.0.1:9100"), ""},
		"an IPv6 address":             {"", address("[2001:db8::1]:9100"), ""},
		"a deceptive name":            {"", address("localhost.example.com:9100"), ""},

		"socket":                {"", model.LabelSet{model.AddressLabel: "app", scrape.UnixSocketLabel: "/run/app.sock"}, `deucalion_node="n2", instance="app"`},
		"local Docker socket":   {strings.Replace(docker, "HOST", "unix:///var/run/docker.sock", 1), container, `deucalion_node="n2", instance="172.17.0.2:80"`},
		"local Docker over TCP": {strings.Replace(docker, "HOST", "tcp://127.0.0.1:2375", 1), container, `deucalion_node="n2", instance="172.17.0.2:80"`},
		"remote Docker":         {strings.Replace(docker, "HOST", "tcp://docker1:2375", 1), container, ""},

		"proxy":                       {"  proxy_url: http://proxy:3128", address("localhost:9100"), ""},
		"proxy not used":              {"  proxy_url: http://proxy:3128\n  no_proxy: localhost", address("localhost:9100"), `instance="n2:9100"`},
		"local proxy":                 {"  proxy_url: http://localhost:3128", address("localhost:9100"), `instance="n2:9100"`},
		"remote host via local proxy": {"  proxy_url: http://localhost:3128", address("web1:9100"), ""},

		"probe":                {blackbox, address("https://example.org/x"), ""},
		"probe of itself":      {blackbox, address("http://localhost:3000/x"), `deucalion_node="n2", instance="http://localhost:3000/x"`},
		"probe by a parameter": {"  params: {target: [example.org]}", address("localhost:9115"), ""},
		"other parameter":      {"  params: {'collect[]': [cpu]}", address("localhost:9100"), `instance="n2:9100"`},
		"probe by a custom parameter": {
			"  relabel_configs: [{source_labels: [__address__], target_label: __param_ups}, {target_label: __address__, replacement: 'localhost:9995'}]",
			address("ups1"), "",
		},

		"instance given": {"", model.LabelSet{model.AddressLabel: "localhost:9100", "instance": "web"}, `deucalion_node="n2", instance="web"`},
		"instance relabeled": {
			"  relabel_configs: [{source_labels: [__address__], regex: '(.*):.*', target_label: instance}]", address("localhost:9100"),
			`deucalion_node="n2", instance="localhost"`,
		},
		"address relabeled": {
			"  relabel_configs: [{source_labels: [__address__], target_label: instance}, {target_label: __address__, replacement: 'localhost:9100'}]",
			address("web"), `deucalion_node="n2", instance="web"`,
		},
		"honor_labels":                     {"  honor_labels: true", address("localhost:9100"), `deucalion_node="n2", instance="n2:9100"`},
		"instance replaced in the metrics": {"  metric_relabel_configs: [{target_label: instance, replacement: x}]", address("localhost:9100"), `deucalion_node="n2", instance="n2:9100"`},
		"instance dropped in the metrics":  {"  metric_relabel_configs: [{regex: inst.*, action: labeldrop}]", address("localhost:9100"), `deucalion_node="n2", instance="n2:9100"`},
		"other changes to metrics":         {"  metric_relabel_configs: [{regex: id, action: labeldrop}, {source_labels: [__name__], regex: go_.*, action: drop}]", address("localhost:9100"), `instance="n2:9100"`},
	} {
		c := catalogOf(t, test.yaml, &targetgroup.Group{Source: "s", Targets: []model.LabelSet{test.target}})
		all := append(publicLabels(t, c, "n1", "n1", "n2"), publicLabels(t, c, "n2", "n1", "n2")...)
		if test.want == "" {
			require.Len(t, all, 1, name)
			require.NotContains(t, all[0], "n1", name)
			require.NotContains(t, all[0], "n2", name)
			continue
		}
		require.Equal(t, []string{strings.ReplaceAll(test.want, "n2", "n1"), test.want}, all, name)
	}
}

// While all nodes of a machine are down, another node reports its local targets as down. When they
// return, they continue the same series. Containers are an exception, because other machines cannot
// discover them.
func TestLocalTargetsOfDownMachine(t *testing.T) {
	c := catalogOf(t, "  docker_sd_configs: [{host: 'unix:///var/run/docker.sock'}]",
		addresses("localhost:9100"), &targetgroup.Group{Source: "d", Targets: []model.LabelSet{{model.AddressLabel: "172.17.0.2:80", containerLabel: "c0ffee"}}})
	require.Equal(t, []string{`instance="n1:9100"`, `instance="n2:9100"`, `deucalion_node="n1", instance="172.17.0.2:80"`}, publicLabels(t, c, "n1", "n1"))
	alone, both := spread("n1", "n1"), spread("n1", "n1", "n2")
	alone.Machines = assign.MachinesOf(map[string]string{"n1": "a", "n2": "b"})
	both.Machines = alone.Machines
	movedIn, movedOut := c.moves(alone, both)
	require.Zero(t, movedIn)
	require.Equal(t, 1, movedOut)
	movedIn, movedOut = c.moves(both, alone)
	require.Equal(t, 1, movedIn)
	require.Empty(t, movedOut)
	for _, target := range new(inventory).next(*c, alone).targets {
		require.Equal(t, target.machine == "n2", target.isOnOtherMachine(), "the scrape would reach the wrong machine")
	}
}

// A cluster on a single machine has the same series as Prometheus. When a second machine joins,
// those series go stale and new ones start.
func TestLocalTargetsOfOneMachine(t *testing.T) {
	c := catalogOf(t, "", addresses("localhost:9100"))
	one := spread("n1", "n1")
	sets, n := c.ownTargets(one)
	require.Equal(t, 1, n)
	require.Equal(t, addresses("localhost:9100").Targets[0], sets["j"][0].own)
	two := spread("n1", "n1", "n2")
	two.Machines = assign.MachinesOf(map[string]string{"n1": "a", "n2": "b"})
	before, h := new(inventory).next(*c, one), handover{}
	after := before.next(*c, two)
	require.Equal(t, 1, after.scraped)
	h.start(before, after)
	h.finish(after, &comparison{lists: [][]uint64{after.keys}})
	require.Empty(t, h, "the old series must not be handed over, because it needs a stale marker")
}

func TestTargetsAtSharedAddress(t *testing.T) {
	c := catalogOf(t, "", addresses("172.17.0.1:9100", "10.0.0.1:9100"))
	all := func() []string {
		return append(publicLabels(t, c, "n1", "n1", "n2"), publicLabels(t, c, "n2", "n1", "n2")...)
	}
	require.ElementsMatch(t, []string{`instance="172.17.0.1:9100"`, `instance="10.0.0.1:9100"`}, all())
	require.True(t, c.setSharedAddresses([]netip.Addr{netip.MustParseAddr("172.17.0.1")}))
	require.ElementsMatch(t, []string{
		`deucalion_node="n1", instance="172.17.0.1:9100"`, `deucalion_node="n2", instance="172.17.0.1:9100"`, `instance="10.0.0.1:9100"`,
	}, all())
}

func TestMachines(t *testing.T) {
	want := []assign.Machine{{Name: "n1", Nodes: []string{"n1", "n3"}}, {Name: "n2", Nodes: []string{"n2"}}}
	require.Equal(t, want, assign.MachinesOf(map[string]string{"n3": "a", "n2": "b", "n1": "a"}))
}

func TestLocalReceivers(t *testing.T) {
	cfg, err := config.Load(`
alerting: {alertmanagers: [{static_configs: [{targets: ['localhost:9093', 'am:9093']}]}]}
remote_write: [{url: 'http://user:secret@127.0.0.1:1/w'}, {url: 'http://far/w'}]
remote_read: [{url: 'http://[::1]:2/r'}]
`, slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	require.Equal(t, [][2]string{{"alertmanagers", "localhost:9093"}, {"remote_write", "127.0.0.1:1"}, {"remote_read", "[::1]:2"}}, LocalReceivers(cfg, nil))
}

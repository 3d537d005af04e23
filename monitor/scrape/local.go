// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape

import (
	"maps"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strings"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/relabel"
	"github.com/prometheus/prometheus/scrape"
	"go.yaml.in/yaml/v2"

	"github.com/deucaliondb/deucalion/cluster/rollout"
	"github.com/deucaliondb/deucalion/monitor/discovery"
)

// This file handles machine-local targets. A target is local if its address refers to something
// different on each machine, as localhost does. Each machine's instance of such a target is scraped
// separately, and its series must identify the machine.

// nodeLabel identifies the machine of a local target if the instance label cannot.
const nodeLabel = "deucalion_node"

// containerLabel is present on the targets that docker_sd_configs discovers.
const containerLabel = "__meta_docker_container_id"

// splitHost splits a host, host:port or URL into the host and the text around it.
func splitHost(s string) (before, host, after string) {
	if i := strings.Index(s, "://"); i >= 0 {
		before, s = s[:i+3], s[i+3:]
	}
	if i := strings.IndexAny(s, "/?#"); i >= 0 {
		s, after = s[:i], s[i:]
	}
	if i := strings.LastIndexByte(s, '@'); i >= 0 { // Skip the username and password.
		before, s = before+s[:i+1], s[i+1:]
	}
	if end := strings.IndexByte(s, ']'); strings.HasPrefix(s, "[") && end > 0 {
		return before, s[1:end], s[end+1:] + after
	}
	// Several colons mean an IPv6 address.
	if i := strings.IndexByte(s, ':'); i >= 0 && i == strings.LastIndexByte(s, ':') {
		return before, s[:i], s[i:] + after
	}
	return before, s, after
}

// isLocal reports whether address is machine-local, given the addresses that several machines have.
func isLocal(address string, shared []netip.Addr) bool {
	_, host, _ := splitHost(address)
	local, _ := discovery.ClassifyHost(host, shared)
	return local
}

// localTarget reports whether a target is local. discovered holds its labels before relabeling, and
// ls those after relabeling.
func localTarget(cfg *config.ScrapeConfig, discovered, ls labels.Labels, shared []netip.Addr) bool {
	if ls.Get(scrape.UnixSocketLabel) != "" || discovered.Get(containerLabel) != "" && localDocker(cfg, shared) {
		return true
	}
	return isLocal(ls.Get(model.AddressLabel), shared) && !remoteProxy(cfg, ls, shared) && !probesRemoteTarget(discovered, ls, shared)
}

// localDocker reports whether a job discovers the containers of the local Docker daemon.
func localDocker(cfg *config.ScrapeConfig, shared []netip.Addr) bool {
	for _, sd := range cfg.ServiceDiscoveryConfigs {
		if sd.Name() != "docker" {
			continue
		}
		// Convert through YAML, because importing the real type would link the Docker client.
		var c struct {
			Host string `yaml:"host"`
		}
		text, err := yaml.Marshal(sd)
		if err == nil && yaml.Unmarshal(text, &c) == nil && (strings.HasPrefix(c.Host, "unix:") || isLocal(c.Host, shared)) {
			return true
		}
	}
	return false
}

// remoteProxy reports whether a target is scraped through a proxy on another machine. In that case
// localhost means the proxy's machine, whichever node scrapes.
func remoteProxy(cfg *config.ScrapeConfig, ls labels.Labels, shared []netip.Addr) bool {
	proxy := cfg.HTTPClientConfig.ProxyConfig // Copy it, because Proxy modifies its receiver.
	find := proxy.Proxy()
	if find == nil {
		return false
	}
	via, err := find(&http.Request{URL: &url.URL{Scheme: ls.Get(model.SchemeLabel), Host: ls.Get(model.AddressLabel)}})
	return err == nil && via != nil && !isLocal(via.Host, shared)
}

// probesRemoteTarget reports whether a target is a multi-target exporter, such as the blackbox
// exporter, that probes something other than its own machine. Relabeling passes the probe's target
// in a URL parameter, by convention named target. One scrape per cluster is enough for such a
// target.
func probesRemoteTarget(discovered, ls labels.Labels, shared []netip.Addr) bool {
	if probed := ls.Get(model.ParamLabelPrefix + "target"); probed != "" {
		return !isLocal(probed, shared)
	}
	if isLocal(discovered.Get(model.AddressLabel), shared) {
		return false
	}
	other := false
	ls.Range(func(l labels.Label) {
		other = other || strings.HasPrefix(l.Name, model.ParamLabelPrefix) && discovered.Get(l.Name) != l.Value
	})
	return other
}

// nameMachine returns a copy of own, the discovered labels of a local target, that makes the
// target's series identify its machine. The machine's name replaces localhost in the instance
// label. If the user sets the instance label, or if series may get a different one, nodeLabel is
// added.
func nameMachine(b *labels.Builder, cfg *config.ScrapeConfig, own, group model.LabelSet, name string) model.LabelSet {
	plain, err := scrape.PopulateLabels(b, cfg, own, group)
	if err != nil {
		return own
	}
	out := maps.Clone(own)
	address := plain.Get(model.AddressLabel)
	_, host, rest := splitHost(address)
	_, usual := discovery.ClassifyHost(host, nil)
	if usual && plain.Get(model.InstanceLabel) == address {
		out[model.InstanceLabel] = model.LabelValue(name + rest)
		named, err := scrape.PopulateLabels(b, cfg, out, group)
		if err == nil && named.Get(model.InstanceLabel) == name+rest && !replacesInstance(cfg) {
			return out
		}
	}
	out[nodeLabel] = model.LabelValue(name)
	return out
}

// replacesInstance reports whether a job's series may end up with an instance label other than
// their target's.
func replacesInstance(cfg *config.ScrapeConfig) bool {
	for _, r := range cfg.MetricRelabelConfigs {
		switch r.Action {
		case relabel.Keep, relabel.Drop, relabel.KeepEqual, relabel.DropEqual:
		case relabel.LabelDrop:
			if r.Regex.MatchString(model.InstanceLabel) {
				return true
			}
		case relabel.LabelKeep:
			if !r.Regex.MatchString(model.InstanceLabel) {
				return true
			}
		case relabel.LabelMap:
			return true
		default:
			if r.TargetLabel == model.InstanceLabel || strings.Contains(r.TargetLabel, "$") {
				return true
			}
		}
	}
	return cfg.HonorLabels
}

// machineLocalItems returns the jobs that have only pinned targets, and the pinned static targets.
func (s *Scraper) machineLocalItems() map[rollout.Section][]string {
	inv, jobs := s.inventory.Load(), *s.effective.Load()
	local, statics := map[string]bool{}, map[string]bool{}
	for at, t := range inv.targets {
		if inv.onlyPinned[at.job] {
			local[at.job] = true
		}
		if t.pinned && jobs[at.job].statics[staticID(at.job, t.own, t.group)] != "" {
			statics[staticID(at.job, t.own, t.group)] = true
		}
	}
	if len(local)+len(statics) == 0 {
		return nil
	}
	return map[rollout.Section][]string{
		rollout.Jobs:          append([]string{}, slices.Sorted(maps.Keys(local))...),
		rollout.StaticTargets: append([]string{}, slices.Sorted(maps.Keys(statics))...),
	}
}

// LocalReceivers returns the Alertmanagers and the remote-write and remote-read endpoints of c that
// have a machine-local address, as pairs of setting and address. Such an address refers to a
// different service on each machine.
func LocalReceivers(c *config.Config, shared []netip.Addr) [][2]string {
	var out [][2]string
	add := func(setting, address string) {
		if isLocal(address, shared) {
			out = append(out, [2]string{setting, address})
		}
	}
	for _, am := range c.AlertingConfig.AlertmanagerConfigs {
		for _, g := range staticGroups(am.ServiceDiscoveryConfigs) {
			for _, target := range g.Targets {
				add("alertmanagers", string(target[model.AddressLabel]))
			}
		}
	}
	for _, rw := range c.RemoteWriteConfigs {
		add("remote_write", rw.URL.Host)
	}
	for _, rr := range c.RemoteReadConfigs {
		add("remote_read", rr.URL.Host)
	}
	return out
}

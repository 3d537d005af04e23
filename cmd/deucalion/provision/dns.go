// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package provision

import (
	"context"
	"maps"
	"net"
	"slices"
	"strings"
	"time"
)

// lookupTimeout limits all lookups of one run. The next run repeats those that have failed.
const lookupTimeout = 3 * time.Second

// FullNames returns the fully qualified form of each host name that this machine resolves through a
// search domain.
func FullNames(ctx context.Context, names []string) map[string]string {
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	hosts, _ := readText("/etc/hosts") // Without these files, there is nothing to find.
	resolver, _ := readText("/etc/resolv.conf")
	return fullNames(names, hosts, resolver, func(name string) bool {
		_, err := net.DefaultResolver.LookupHost(ctx, name+".")
		return err == nil
	})
}

func fullNames(names []string, hosts, resolver []byte, resolves func(string) bool) map[string]string {
	var domains []string
	for _, line := range contentLines(resolver) {
		fields := strings.Fields(strings.ToLower(line))
		if fields[0] == "search" || fields[0] == "domain" {
			domains = fields[1:]
		}
	}
	inHosts := strings.Fields(strings.Join(contentLines(hosts), " "))
	full := map[string]string{}
	for _, name := range names {
		if slices.Contains(inHosts, name) {
			continue // Other machines may know it only by this name.
		}
		for _, domain := range domains {
			candidate := name + "." + strings.TrimSuffix(domain, ".")
			if hostName.MatchString(candidate) && resolves(candidate) {
				full[name] = candidate
				break
			}
		}
	}
	return full
}

// planFullNames records the full names of the machines. HAProxy applies search domains only when it
// starts, so it would never resolve a short name if DNS were down at that moment.
func (p *plan) planFullNames() error {
	p.cluster.FullNames = map[string]string{}
	var unknown []string
	for _, machine := range p.cluster.machines() {
		full, known := p.before.FullNames[machine]
		switch {
		case known:
			p.cluster.FullNames[machine] = full
		case !strings.ContainsAny(machine, ".:"):
			unknown = append(unknown, machine)
		}
	}
	if len(unknown) > 0 && p.options.FullNames != nil {
		maps.Copy(p.cluster.FullNames, p.options.FullNames(unknown))
	}
	p.result.FullNames = p.cluster.FullNames
	return nil
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rules

import (
	"context"
	"log/slog"
	"maps"
	"net/http"
	"reflect"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/prometheus/config"
	promdiscovery "github.com/prometheus/prometheus/discovery"
	"github.com/prometheus/prometheus/discovery/targetgroup"

	"github.com/deucaliondb/deucalion/internal/timeutil"
	"github.com/deucaliondb/deucalion/monitor/discovery"
	"github.com/deucaliondb/deucalion/monitor/scrape"
)

// maxRelayURLs limits the size of protocol.AlertmanagersAttr if discovery is misconfigured.
const maxRelayURLs = 100

// An update relabels all discovered targets, which can be all Pods of a Kubernetes cluster. The pause
// after it is therefore a multiple of its duration.
const (
	discoveryPauseFactor = 20
	maxDiscoveryPause    = 5 * time.Second
)

// alertmanagerDiscovery discovers Alertmanagers. It runs on every node, so that a new leader knows
// them before its first alert fires, and so that followers can relay alerts.
type alertmanagerDiscovery struct {
	manager   *discovery.Manager
	transport http.RoundTripper // See Options.Transport.
	cancel    context.CancelFunc
	wg        sync.WaitGroup

	mu        sync.Mutex // Protects the fields below.
	entries   config.AlertmanagerConfigs
	groups    map[string][]*targetgroup.Group // By the discovery key of the entry.
	endpoints map[string]*endpoint            // Likewise.
	sets      map[string]discovery.Set        // Likewise. Nil while those of entries start.
	byURL     map[string][]*endpoint          // The endpoints that have discovered each Alertmanager.
	changed   chan struct{}                   // Closed and replaced when groups changes.
}

func startAlertmanagerDiscovery(o Options) (*alertmanagerDiscovery, error) {
	ctx, cancel := context.WithCancel(context.Background())
	a := &alertmanagerDiscovery{transport: o.Transport, cancel: cancel, changed: make(chan struct{})}
	var err error
	a.manager, err = discovery.NewManager(ctx, discovery.Options{Name: "notify", Logger: o.Logger, Registerer: o.Registerer, SDMetrics: o.SDMetrics},
		scrape.LimitDiscoveryResponses())
	if err != nil {
		cancel()
		return nil, err
	}
	a.wg.Go(func() {
		a.manager.Run(func() {
			start := time.Now()
			a.readResults(o.Logger)
			timeutil.Sleep(ctx, min(discoveryPauseFactor*time.Since(start), maxDiscoveryPause))
		})
	})
	return a, nil
}

func (a *alertmanagerDiscovery) readResults(logger *slog.Logger) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.sets == nil {
		return
	}
	groups := map[string][]*targetgroup.Group{}
	for key, set := range a.sets {
		groups[key] = set.Groups()
	}
	a.setGroupsLocked(scrape.DropOversizedLabels(groups, logger))
}

func (a *alertmanagerDiscovery) setGroupsLocked(groups map[string][]*targetgroup.Group) {
	a.groups, a.byURL = groups, map[string][]*endpoint{}
	for key, e := range a.endpoints {
		for _, url := range e.urls(groups[key]) {
			a.byURL[url] = append(a.byURL[url], e)
		}
	}
	close(a.changed)
	a.changed = make(chan struct{})
}

// nextChange returns a channel that is closed when the discovered target groups change.
func (a *alertmanagerDiscovery) nextChange() <-chan struct{} {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.changed
}

// groupsFor returns the target groups for the given entries, by discovery key. It omits the entries
// whose discovery has no result yet. Entries are matched by their discovery settings and not by
// position, so that a reload never pairs an address with the credentials of another entry.
func (a *alertmanagerDiscovery) groupsFor(entries config.AlertmanagerConfigs) map[string][]*targetgroup.Group {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.groupsForLocked(entries)
}

func (a *alertmanagerDiscovery) groupsForLocked(entries config.AlertmanagerConfigs) map[string][]*targetgroup.Group {
	out := map[string][]*targetgroup.Group{}
	for key, entry := range entries.ToMap() {
		i := slices.IndexFunc(a.entries, func(running *config.AlertmanagerConfig) bool {
			return reflect.DeepEqual(running.ServiceDiscoveryConfigs, entry.ServiceDiscoveryConfigs)
		})
		if groups, ok := a.groups[discoveryKey(i)]; ok && len(entry.ServiceDiscoveryConfigs) > 0 {
			out[key] = groups
		}
	}
	return out
}

// endpointsOf returns the endpoints that have discovered the Alertmanager with the given URL.
func (a *alertmanagerDiscovery) endpointsOf(url string) []*endpoint {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.byURL[url]
}

// relayURLs returns the sorted URLs of the discovered Alertmanagers.
func (a *alertmanagerDiscovery) relayURLs() []string {
	a.mu.Lock()
	defer a.mu.Unlock()
	urls := slices.Sorted(maps.Keys(a.byURL))
	return urls[:min(len(urls), maxRelayURLs)]
}

// problems returns the distinct errors of service discovery. If there is none, and yet no node has
// found an Alertmanager, it says that, so that the result is empty only without an entry.
func (a *alertmanagerDiscovery) problems(anyFound bool) (texts []string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, set := range a.sets {
		texts = append(texts, set.Failures()...)
	}
	if len(texts) == 0 && !anyFound && len(a.entries) > 0 {
		return []string{"alerting.alertmanagers yields no Alertmanager; check its targets, its relabel_configs and the log"}
	}
	slices.Sort(texts)
	return slices.Compact(texts)
}

func (a *alertmanagerDiscovery) applyConfig(c *config.Config) error {
	endpoints, err := newEndpoints(c.AlertingConfig, a.transport)
	if err != nil {
		return err
	}
	a.mu.Lock()
	groups := a.groupsForLocked(c.AlertingConfig.AlertmanagerConfigs)
	a.entries, a.endpoints, a.sets = c.AlertingConfig.AlertmanagerConfigs, endpoints, nil
	a.setGroupsLocked(groups)
	a.mu.Unlock()

	configs := make(map[string]promdiscovery.Configs)
	for name, am := range c.AlertingConfig.AlertmanagerConfigs.ToMap() {
		configs[name] = am.ServiceDiscoveryConfigs
	}
	sets, err := a.manager.ApplyConfig(configs)
	a.mu.Lock()
	defer a.mu.Unlock()
	a.sets = sets
	a.manager.Notify()
	return err
}

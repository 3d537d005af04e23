// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/testkit/simnet"
)

// siteRules alert on the temperature of the targets. Cold reads the result of another group.
const siteRules = `
groups:
- name: alerts
  rules:
  - {alert: Down, expr: up == 0}
  - {alert: Hot, expr: temperature == 30, for: 1m}
  - {alert: Warm, expr: temperature == 25, for: 4m}
  - {alert: Cold, expr: "room:temperature == 10"}
- name: records
  rules:
  - {record: "room:temperature", expr: temperature}
`

// targetsPerSite is the number of targets on each of the hosts "main" and "far".
const targetsPerSite = 4

// sites is a cluster with targets at two sites, and an Alertmanager on the host "alertmanager".
// Targets have names such as far0, and alerts such as "Down far0".
type sites struct {
	w *world

	mu            sync.Mutex     // protects the fields below
	temperatures  map[string]int // by target; the default is 20, and scrapes fail below 0
	scrapes       map[string]int // by target
	notifications map[string][]siteNotification
}

type siteNotification struct {
	at     time.Time
	firing bool
}

// inSites calls play with a healthy cluster that has scraped its targets.
func inSites(t *testing.T, play func(x *sites, s *injection)) {
	inWorld(t, 1, 1, func(w *world) {
		x := &sites{w: w, temperatures: map[string]int{}, scrapes: map[string]int{}, notifications: map[string][]siteNotification{}}
		var servers sync.WaitGroup
		defer servers.Wait()
		serve := func(host, ip string, port int, h http.HandlerFunc) *http.Server {
			l, err := w.net.Host(host, ip).Listen(fmt.Sprintf("%s:%d", ip, port))
			require.NoError(w, err)
			s := &http.Server{Handler: h}
			servers.Go(func() { _ = s.Serve(l) }) // Serve returns ErrServerClosed.
			return s
		}
		defer serve("alertmanager", alertmanagerIP, 9093, x.receiveAlerts).Close()
		var groups []string
		for i := range 2 * targetsPerSite {
			host, ip := []string{"main", "far"}[i/targetsPerSite], fmt.Sprintf("10.0.3.%d", i+1)
			name := fmt.Sprint(host, i%targetsPerSite)
			defer serve(host, ip, 80, func(w http.ResponseWriter, _ *http.Request) { x.expose(w, name) }).Close()
			groups = append(groups, fmt.Sprintf("{targets: ['%s:80'], labels: {instance: %s}}", ip, name))
		}
		require.NoError(w, os.WriteFile(w.rulePath(), []byte(siteRules), 0o644))
		w.config = fmt.Sprintf(`
global: {scrape_interval: 15s, evaluation_interval: 15s}
rule_files: ['%s']
scrape_configs: [{job_name: rooms, static_configs: [%s]}]
alerting: {alertmanagers: [{static_configs: [{targets: ['%s:9093']}]}]}
`, w.rulePath(), strings.Join(groups, ", "), alertmanagerIP)
		w.startCluster()
		defer w.stopAll()
		w.awaitHealthy()
		time.Sleep(40 * time.Second)
		s := &injection{w: w, rng: w.rng(0, 0)}
		s.findLeader()
		play(x, s)
	})
}

func (x *sites) expose(w http.ResponseWriter, target string) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.scrapes[target]++
	temperature, isSet := x.temperatures[target]
	if !isSet {
		temperature = 20
	}
	if temperature < 0 {
		w.WriteHeader(http.StatusInternalServerError)
	}
	fmt.Fprintln(w, "temperature", temperature)
}

// awaitScrape returns just after the next scrape of a target.
func (x *sites) awaitScrape(target string) {
	count := func() int {
		x.mu.Lock()
		defer x.mu.Unlock()
		return x.scrapes[target]
	}
	for before := count(); count() == before; {
		time.Sleep(100 * time.Millisecond)
	}
}

func (x *sites) set(target string, temperature int) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.temperatures[target] = temperature
}

func (x *sites) receiveAlerts(_ http.ResponseWriter, req *http.Request) {
	var alerts []struct {
		Labels map[string]string
		EndsAt time.Time
	}
	if err := json.NewDecoder(req.Body).Decode(&alerts); err != nil {
		return // The sender has disconnected.
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	for _, a := range alerts {
		name, now := a.Labels["alertname"]+" "+a.Labels["instance"], time.Now()
		x.notifications[name] = append(x.notifications[name], siteNotification{now, a.EndsAt.After(now)})
	}
}

// notified returns the sorted alerts that have had a firing or a resolved notification since a time.
func (x *sites) notified(firing bool, since time.Time) []string {
	x.mu.Lock()
	defer x.mu.Unlock()
	return slices.DeleteFunc(slices.Sorted(maps.Keys(x.notifications)), func(name string) bool {
		return !slices.ContainsFunc(x.notifications[name], func(n siteNotification) bool {
			return n.firing == firing && !n.at.Before(since)
		})
	})
}

// firing returns the sorted alerts whose latest notification was not a resolution.
func (x *sites) firing() []string {
	x.mu.Lock()
	defer x.mu.Unlock()
	return slices.DeleteFunc(slices.Sorted(maps.Keys(x.notifications)), func(name string) bool {
		return !x.notifications[name][len(x.notifications[name])-1].firing
	})
}

// flowsTo returns the flows between a machine and other hosts, in both directions.
func flowsTo(m *machine, hosts ...string) (flows []simnet.Flow) {
	for _, host := range hosts {
		flows = append(flows, simnet.Flow{From: m.id, To: host}, simnet.Flow{From: host, To: m.id})
	}
	return flows
}

// unplug cuts a machine off from everything for a while.
func (x *sites) unplug(m *machine, reset bool, d time.Duration) {
	x.w.net.Cut(reset, append(x.w.flowsAround(m), flowsTo(m, "main", "far", "alertmanager")...)...)
	time.Sleep(d)
	x.w.net.Cut(false)
}

// split separates a machine and the targets of the far site from the main site. The machine also
// loses the given hosts.
func (x *sites) split(far *machine, lost ...string) {
	flows := append(x.w.flowsAround(far), flowsTo(far, append(lost, "main")...)...)
	for _, m := range x.w.machines {
		if m != far {
			flows = append(flows, flowsTo(m, "far")...)
		}
	}
	x.w.net.Cut(false, flows...)
}

// A node that is unplugged for any time, once or repeatedly, causes no notification.
func TestUnpluggedNodeSendsNoAlerts(t *testing.T) {
	seconds := []int{5, 8, 11, 13, 14, 15, 16, 17, 18, 19, 20, 21, 22, 23, 25, 28, 31, 36, 44, 53, 65, 80, 120}
	flaps := [][2]int{{20, 20}, {20, 1}, {12, 3}, {30, 6}, {6, 2}}
	if testing.Short() {
		seconds, flaps = []int{18, 20}, flaps[1:2]
	}
	for name, reset := range map[string]bool{"packets vanish": false, "connections fail": true} {
		t.Run(name, func(t *testing.T) {
			inSites(t, func(x *sites, _ *injection) {
				check := func(fault func(m *machine), format string, args ...any) {
					s := &injection{w: x.w, rng: x.w.rng(0, 0)}
					s.findLeader()
					for _, m := range []*machine{s.followers[0], s.leader} {
						fault(m)
						time.Sleep(46 * time.Second)
						require.Zero(x.w, x.w.sum("deucalion_island"))
						require.Empty(x.w, append(x.notified(true, time.Time{}), x.notified(false, time.Time{})...),
							"%s, on the leader: %t", fmt.Sprintf(format, args...), m == s.leader)
					}
				}
				for _, n := range seconds {
					check(func(m *machine) { x.unplug(m, reset, time.Duration(n)*time.Second) }, "%d s off", n)
				}
				for _, flap := range flaps {
					check(func(m *machine) {
						for range 4 {
							x.unplug(m, reset, time.Duration(flap[0])*time.Second)
							time.Sleep(time.Duration(flap[1]) * time.Second)
						}
					}, "%d s off and %d s on", flap[0], flap[1])
				}
			})
		})
	}
}

// When the link to a small site returns, the false alerts of both sides are resolved, and the true
// ones continue.
func TestSmallSiteRejoins(t *testing.T) {
	for name, tc := range map[string]struct {
		lost     []string // the other hosts that the small site cannot reach
		election bool     // whether the leader changes just after the link returns
	}{
		"with an Alertmanager":    {},
		"without an Alertmanager": {lost: []string{"alertmanager"}},
		"with an election":        {election: true},
	} {
		t.Run(name, func(t *testing.T) {
			inSites(t, func(x *sites, s *injection) {
				x.set("main0", -1)
				x.set("far0", 30)
				time.Sleep(100 * time.Second)
				require.Equal(x.w, []string{"Down main0", "Hot far0"}, x.firing())
				x.split(s.followers[0], tc.lost...)
				time.Sleep(30 * time.Second)
				x.set("far1", 30)
				x.set("far2", 25)
				x.set("main1", 25)
				warmSince := time.Now()
				time.Sleep(2 * time.Minute)
				x.set("main2", -1)
				time.Sleep(35 * time.Second)
				if tc.lost == nil {
					require.Subset(x.w, x.firing(), []string{"Down main3", "Down far3", "Hot far1"})
				}

				x.w.repair()
				x.w.awaitHealthy()
				returned := time.Now().Add(time.Second)
				if tc.election {
					time.Sleep(3 * time.Second)
					require.NoError(x.w, s.leader.running.Load().cluster.Failover.TransferLeadership(x.w.Context(), ""))
				}
				time.Sleep(time.Until(returned.Add(50 * time.Second)))
				require.Equal(x.w, []string{"Down main0", "Down main2", "Hot far0", "Hot far1"}, x.firing())
				time.Sleep(time.Until(warmSince.Add(4*time.Minute + 2*scrapeInterval + time.Second)))
				want := []string{"Down main0", "Down main2", "Hot far0", "Hot far1", "Warm far2", "Warm main1"}
				require.Equal(x.w, want, x.firing())
				for _, name := range x.notified(false, returned) {
					if tc.lost == nil || name != "Hot far0" { // Nobody has sent it since the main site resolved it.
						require.NotContains(x.w, want, name, "a true alert was resolved")
					}
				}
				if tc.lost != nil {
					require.NotContains(x.w, x.notified(true, time.Time{}), "Down main3")
					require.NotContains(x.w, x.notified(false, time.Time{}), "Down main3")
				}
			})
		})
	}
}

// An island does not resolve an alert from before the outage, but the next leader does.
func TestAlertThatEndsWithoutQuorumIsResolvedLater(t *testing.T) {
	inSites(t, func(x *sites, s *injection) {
		x.set("main0", -1)
		time.Sleep(35 * time.Second)
		s.leader.kill(false)
		s.followers[0].kill(false)
		time.Sleep(40 * time.Second)
		x.set("main0", 20)
		time.Sleep(40 * time.Second)
		require.Equal(x.w, []string{"Down main0"}, x.firing())
		x.w.repair()
		x.w.awaitHealthy()
		time.Sleep(unresolvedTime + 2*scrapeInterval)
		require.Empty(x.w, x.firing())
	})
}

// The leader ends the pending series from before the outage, and has never had the firing one.
func TestAlertThatFiresOnlyOnAnIslandGetsStaleMarker(t *testing.T) {
	inSites(t, func(x *sites, s *injection) {
		x.set("main0", 30)
		x.set("main1", -1) // After a failed scrape, the merge waits for the third node.
		time.Sleep(35 * time.Second)
		s.leader.kill(false)
		s.followers[0].kill(false)
		time.Sleep(3 * time.Minute)
		require.Contains(x.w, x.firing(), "Hot main0")
		x.set("main0", 20)
		x.awaitScrape("main0")
		s.followers[0].start()
		time.Sleep(time.Minute)
		x.w.repair()
		x.w.awaitHealthy()
		stored := x.w.compareNodes()
		for _, state := range []string{"pending", "firing"} {
			row := stored[labels.FromStrings("__name__", "ALERTS", "alertname", "Hot", "alertstate", state, "instance", "main0", "job", "rooms").String()]
			require.NotEmpty(x.w, row, state)
			require.True(x.w, value.IsStaleNaN(row[len(row)-1].v), state)
		}
	})
}

// After a power cut, the first node alerts as soon as it is an island and has scraped its targets.
func TestColdStartAlertsAfterFirstScrapes(t *testing.T) {
	inSites(t, func(x *sites, s *injection) {
		x.set("main0", 30)
		time.Sleep(100 * time.Second)
		s.all(func(m *machine) { m.kill(true) })
		x.set("main1", -1)
		x.set("main2", 10)
		time.Sleep(10 * time.Minute)
		started := time.Now()
		s.leader.start()
		time.Sleep(islandAfter + 4*time.Second)
		require.Equal(x.w, []string{"Cold main2", "Down main1", "Hot main0"}, x.notified(true, started))
		time.Sleep(time.Minute)
		require.Empty(x.w, x.notified(false, started))
	})
}

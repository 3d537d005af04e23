// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package hapair

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"golang.org/x/sync/errgroup"

	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/netns"
)

const (
	// warmUp lets every target be scraped, and every standing alert fire, before the fault.
	warmUp = 100 * time.Second
	// observation exceeds the four minutes after which Alertmanager resolves an alert that is no
	// longer sent to it.
	observation = 5 * time.Minute
	// concurrentTrials makes three rounds. All trials at once starve the exporters on a busy machine.
	concurrentTrials = 7
)

func TestMain(m *testing.M) { harness.Main(m) }

func TestFaultsBesidePair(t *testing.T) {
	if err := netns.Check(); err != nil {
		t.Skip(err)
	}
	stock := harness.BuildStock(t)
	e := startExporters(t)

	// Goroutines replace t.Parallel, which by default runs only one subtest per core.
	var running errgroup.Group
	running.SetLimit(concurrentTrials)
	rows := make([]string, 2*len(faults))
	run := func(name string, test func(*testing.T)) {
		running.Go(func() error {
			t.Run(name, test)
			return nil
		})
	}
	for i, f := range faults {
		run(f.name+"/cluster", func(t *testing.T) {
			r := runTrial(t, startCluster(t, e, f), f)
			r.checkScrapes(t)
			rows[2*i] = row(f, "Cluster", r.countScrapes(t), r.countNotifications(t, t.Errorf))
		})
		run(f.name+"/pair", func(t *testing.T) {
			r := runTrial(t, startPair(t, e, f, stock), f)
			scrapes, notifications := r.countScrapes(t), r.countNotifications(t, t.Logf)
			rows[2*i+1] = row(f, "Pair", scrapes, notifications)
			if len(r.stopped) == 0 {
				assert.InEpsilon(t, 2*scrapes.intervals, scrapes.requests, 0.01, "requests")
				assert.Zero(t, scrapes.gapsOnWorst, "intervals without a sample")
				assert.Zero(t, notifications)
			}
		})
	}
	assert.NoError(t, running.Wait())
	t.Log(tableHeader + strings.Join(rows, ""))
}

// A trial is a deployment that has been through a fault.
type trial struct {
	*deployment
	disruption
	faultAt time.Time
}

func runTrial(t *testing.T, d *deployment, f fault) *trial {
	r := &trial{deployment: d, faultAt: time.Now().Add(warmUp)}
	d.fleet.scheduleIncidents(r.faultAt)
	sleepUntil(r.faultAt)
	r.disruption = f.inject(t, d, d.leaderFirst(t))
	for m, stop := range r.stopped {
		t.Logf("%s (%s) went out of service from %s", m.Name, m.host.Addr, stop)
	}
	t.Logf("Recovered at %s", clock(time.Now()))
	sleepUntil(r.faultAt.Add(observation))
	return r
}

// window returns the time in which the counted intervals start. It includes every interval that
// the fault interrupts, and none that outlasts the observation.
func (r *trial) window() span {
	return span{r.faultAt.Add(-longInterval), r.faultAt.Add(observation - longInterval)}
}

const tableHeader = `
| Fault | Setup | Requests per interval: mean | Most | Intervals without a sample | Notifications: false | Missing | Late |
|---|---|--:|--:|--:|--:|--:|--:|
`

func row(f fault, setup string, s scrapeCounts, n notificationCounts) string {
	name := strings.ToUpper(f.name[:1]) + f.name[1:]
	mean := float64(s.requests) / float64(s.intervals)
	gaps := fmt.Sprint(s.gapsOnWorst)
	if setup == "Pair" {
		gaps += fmt.Sprintf(" (%d on both)", s.gapsOnAll)
	}
	late := fmt.Sprint(n.late)
	if n.late > 0 {
		late += fmt.Sprintf(" (up to %.0f s)", n.longestDelay.Seconds())
	}
	return fmt.Sprintf("| %s | %s | %.2f | %d | %s | %d | %d | %s |\n", name, setup, mean, s.mostRequests, gaps, n.wrong, n.missing, late)
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package shapes defines scrape, rule and push workloads that resemble different installations, and
// serves their exporters, Alertmanager and remote-write endpoint.
package shapes

import (
	"fmt"
	"math"
	"time"

	"github.com/deucaliondb/deucalion/test/bench"
)

const (
	// Interval is the scrape, evaluation and push interval of the standard shapes.
	Interval = 15 * time.Second
	// LargeInterval is the scrape interval of Large.
	LargeInterval = 30 * time.Second
)

// Shape is a workload.
type Shape struct {
	Name, Title string
	// Weight is the rough CPU usage of Prometheus at scale 1, in percent of a core.
	Weight int
	// Saturates is true if the shape uses all CPU time, so that no other shape may run beside it.
	Saturates   bool
	RemoteWrite bool
	// Recorded has selectors whose samples show that the rule groups were evaluated.
	Recorded []string
	// Probe selects series whose stored samples are counted, if it is not empty.
	Probe string
	// Victoria is true if VictoriaMetrics can run beside the other servers. It evaluates no rules.
	Victoria bool
	// Fleet has the senders that write to the servers, if there are any.
	Fleet bench.Fleet

	jobs      int
	targets   int // Per job.
	dropped   int // Per job: further targets, which relabeling drops.
	series    int // Per target.
	exporter  exporterKind
	variant   variant       // Of a recordedExporter.
	churn     time.Duration // How often a target of the first job is replaced. 0 means never.
	sharedDir bool          // Whether all discovery files are in one directory.
	groups    []ruleGroup
	interval  time.Duration // 0 means Interval.
	podLabels bool          // Whether targets have the labels of a Kubernetes pod.
	speed     int           // The factor from real time to that of the servers. 0 means 1.
}

// Targets returns the number of targets that are scraped.
func (s Shape) Targets() int { return s.jobs * s.targets }

// Samples returns the number of samples that one scrape of all targets yields. It returns 0 if
// targets are replaced, because the number of scrapes then depends on each server's schedule.
func (s Shape) Samples() (n int) {
	switch {
	case s.churn > 0:
		return 0
	case s.exporter != recordedExporter:
		return s.Targets() * s.series
	}
	for target := range s.targets {
		n += s.variant.series(target)
	}
	return n
}

func (s Shape) clockSpeed() time.Duration { return time.Duration(max(1, s.speed)) }

// All returns the standard shapes. scale multiplies the number that is characteristic of each.
func All(scale float64) []Shape {
	n := func(size float64) int { return max(1, int(math.Round(size*scale))) }
	plain := func(name, title string, weight, targets int) Shape {
		return Shape{Name: name, Title: withNumbers(title, targets*1000), Weight: weight, jobs: 1, targets: targets, series: 1000}
	}
	small := plain("small", "%s series and 30 rules", 1, n(10))
	small.groups, small.Recorded = objectiveGroups(5), []string{lastObjectiveRecord}
	small.Victoria = true
	forward := plain("forward", "%s series sent to `remote_write`", 3, n(100))
	forward.RemoteWrite = true
	jobs := Shape{
		Name: "jobs", Title: withNumbers("100 jobs and %s dropped targets", 100*n(100)), Weight: 5,
		jobs: 100, targets: 4, dropped: n(100), series: 60, churn: 5 * time.Second,
	}
	// Each change makes every job read its file again, because file_sd watches the directory.
	files := jobs
	files.Name, files.Title = "files", jobs.Title+", with all discovery files in one directory"
	files.sharedDir, files.Saturates = true, true
	return []Shape{
		idle(),
		small,
		plain("plain", "%s series, no rules", 4, n(200)),
		plain("million", "%s series, no rules", 19, n(1000)),
		{
			Name: "targets", Title: withNumbers("%s targets of 20 series", n(3000)), Weight: 14, Victoria: true,
			jobs: 1, targets: n(3000), series: 20,
		},
		{
			Name: "giant", Title: withNumbers("One target of %s series", n(150_000)), Weight: 4, Victoria: true,
			jobs: 1, targets: 1, series: n(150_000), exporter: podExporter,
		},
		jobs,
		{
			Name: "groups", Title: withNumbers("%s groups of 6 dependent rules", n(300)), Weight: 4,
			jobs: 1, targets: objectiveHosts, series: 200, groups: objectiveGroups(n(300)), Recorded: []string{lastObjectiveRecord},
		},
		{
			Name: "storm", Title: withNumbers("%s firing alerts", n(50)*firingRules*seriesPerMetric), Weight: 12,
			jobs: 1, targets: n(50), series: 200, groups: firingGroups(), Recorded: []string{"ALERTS"},
		},
		forward,
		Heavy(n(200), 1000, 20, 0.5),
		files,
		pushed("agents", 3, n(480), 300, 0),
		pushed("devices", 1, n(480), 20, 0),
		pushed("late", 6, n(4), 12_500, n(2)),
		replayed("exporters", "", n(200), unchanged),
		replayed("exporters-large", "", n(1000), unchanged),
		replayed("changing", ", lines that change", n(200), changingLines),
		replayed("reordered", ", lines that change their order", n(200), changingOrder),
		replayed("timestamps", ", timestamps", n(200), timestamps),
		replayed("openmetrics", ", OpenMetrics", n(200), openMetrics),
		replayed("exemplars", ", OpenMetrics with exemplars", n(200), exemplars),
		replayed("protobuf", ", protobuf with native histograms", n(200), nativeHistograms),
	}
}

func idle() Shape { return Shape{Name: "idle", Title: "No targets or rules"} }

// replayed returns a shape whose targets serve the recorded responses of real exporters.
func replayed(name, detail string, targets int, v variant) Shape {
	s := Shape{
		Name: name, Weight: targets / 50, Victoria: v != nativeHistograms, Probe: `{instance=~"host-[0-4][.].+"}`,
		jobs: 1, targets: targets, exporter: recordedExporter, variant: v,
	}
	s.Title = withNumbers("%s exporters with %s series", targets, s.Samples()) + detail
	return s
}

// pushed returns a shape with senders of the given number of series. late of them replay a backlog.
func pushed(name string, weight, senders, series, late int) Shape {
	title := withNumbers("%s senders of %s series", senders, series)
	if late > 0 {
		title += withNumbers(", of which %s replay a backlog", late)
	}
	return Shape{Name: name, Title: title, Weight: weight, Fleet: bench.Fleet{Senders: senders, Series: series, Late: late, Interval: Interval}}
}

// Large returns an installation with about the given number of series, which have nine labels each.
func Large(series int) Shape {
	const perTarget = 2000
	targets := max(1, series/perTarget)
	return Shape{
		Name: "large", Title: withNumbers("%s series in %s targets", targets*perTarget, targets),
		jobs: 1, targets: targets, series: perTarget, interval: LargeInterval, podLabels: true,
	}
}

// Backlog returns a shape that scrapes about the given number of series every second, and sends
// them to a Receiver.
func Backlog(series int) Shape {
	const perTarget = 2000
	targets := max(1, series/perTarget)
	return Shape{
		Name: "backlog", Title: withNumbers("%s series that are scraped every second", targets*perTarget), RemoteWrite: true,
		jobs: 1, targets: targets, series: perTarget, interval: time.Second,
	}
}

// WithInterval returns s with another scrape interval.
func (s Shape) WithInterval(d time.Duration) Shape {
	s.interval = d
	return s
}

// Heavy returns a shape with groups of seven rules that each read all targets. churn is the share
// of the targets that is replaced per hour. Without targets, the shape has no rules either.
func Heavy(targets, series, groups int, churn float64) Shape {
	if targets == 0 {
		return idle()
	}
	s := Shape{
		Name: "heavy", Title: withNumbers("%s series and %s heavy rules", targets*series, 7*groups), Weight: 13,
		jobs: 1, targets: targets, series: series, exporter: teamExporter,
	}
	s.groups, s.Recorded = heavyGroups(groups)
	if churn > 0 {
		s.Title += ", with churn"
		s.churn = time.Duration(float64(time.Hour) / churn / float64(targets))
	}
	return s
}

// withNumbers formats numbers with thousands separators.
func withNumbers(format string, numbers ...int) string {
	var args []any
	for _, n := range numbers {
		text := fmt.Sprint(n)
		for i := len(text) - 3; i > 0; i -= 3 {
			text = text[:i] + "," + text[i:]
		}
		args = append(args, text)
	}
	return fmt.Sprintf(format, args...)
}

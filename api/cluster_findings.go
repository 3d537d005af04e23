// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize/english"

	"github.com/deucaliondb/deucalion/cluster/consistency"
	"github.com/deucaliondb/deucalion/cluster/disk"
	"github.com/deucaliondb/deucalion/cluster/health"
	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/rollout"
	"github.com/deucaliondb/deucalion/cluster/settings"
)

const (
	// maxLag is the lag, in log entries, above which a follower is reported as slow. A busy node is
	// sometimes a few hundred entries behind.
	maxLag = 5000
	// maxClockOffset is the offset, in seconds, above which a clock is reported as wrong.
	maxClockOffset = 10
	// seriesWarningRatio is the share of the series limit from which its use is reported.
	seriesWarningRatio = 0.8

	rejoinRemedy = "if a quorum of the others is intact, move the node's data directory aside and restart the node"
	linkRemedy   = "check the network between the nodes"
)

// diagnose returns everything that is wrong with the cluster, most severe first, and never nil. It
// is the only place that decides so: deucalion peers and the web UI print the result. islandNotice
// is that of the responding node self, and says more than the node's report.
func diagnose(s *ClusterStatus, self, islandNotice string) []health.Finding {
	d := &diagnosis{status: s, findings: []health.Finding{}}
	if s.Removed != "" { // Its view of the cluster has ended with its membership.
		d.add(health.Critical, self, s.Removed)
		return d.findings
	}
	if s.StartupWarning != "" { // It is a list of causes, so no semicolon marks its remedy.
		d.findings = append(d.findings, health.Finding{Severity: health.Critical, Node: self, Text: s.StartupWarning})
	}
	d.checkQuorum()
	if islandNotice != "" {
		d.findings = append(d.findings, health.Finding{Severity: health.Critical, Node: self, Text: islandNotice})
	}
	for _, m := range s.Nodes {
		node, undecodable := newNodeStatus(m)
		d.add(health.Warning, m.ID, undecodable...)
		d.checkLinks(m)
		if m.Role == peers.RoleUnreachable {
			continue
		}
		d.reachable = append(d.reachable, node)
		hasNotice := m.ID == self && islandNotice != ""
		if node.isIsland() && !hasNotice {
			d.addFor(node, health.Critical, "is in island mode: it scrapes and alerts on its own; "+
				"start the missing nodes, repair the network or free disk space, and it rejoins by itself")
		}
		d.checkFaults(node)
		d.checkProgress(node)
		d.checkBucket(node)
		d.checkConfiguration(node)
	}
	d.checkDigests()
	d.checkQuarantine()
	d.checkSeries()
	d.add(health.Critical, "", s.RetentionWarning)
	d.add(health.Warning, "", RolesWarning(s.Nodes), ReceiversWarning(s.Nodes))
	d.add(health.Warning, "", s.FilesWarnings...)
	d.add(health.Warning, "", settings.Warnings(s.Nodes)...)
	if slices.ContainsFunc(d.reachable, func(n nodeStatus) bool { return n.Version != d.reachable[0].Version }) {
		d.add(health.Info, "", "the nodes run different versions; finish the rolling upgrade, one node at a time")
	}
	order := []health.Severity{health.Critical, health.Warning, health.Info}
	slices.SortStableFunc(d.findings, func(a, b health.Finding) int {
		return slices.Index(order, a.Severity) - slices.Index(order, b.Severity)
	})
	return d.findings
}

// diagnosis is the state of one call of diagnose.
type diagnosis struct {
	status    *ClusterStatus
	reachable []nodeStatus
	findings  []health.Finding
}

// add records the warnings that are not empty. The remedy of each follows its first semicolon.
func (d *diagnosis) add(severity health.Severity, node string, warnings ...string) {
	for _, warning := range warnings {
		text, remedy, _ := strings.Cut(warning, "; ")
		if text != "" {
			d.findings = append(d.findings, health.Finding{Severity: severity, Node: node, Text: text, Remedy: remedy})
		}
	}
}

// addFor records a warning that continues a sentence about n.
func (d *diagnosis) addFor(n nodeStatus, severity health.Severity, format string, args ...any) {
	d.add(severity, n.ID, "node "+n.ID+" "+fmt.Sprintf(format, args...))
}

func criticalIf(condition bool) health.Severity {
	if condition {
		return health.Critical
	}
	return health.Warning
}

func (d *diagnosis) checkQuorum() {
	const noLeader = "there is no leader, so writes and rule evaluation are paused; "
	quorum := peers.QuorumOf(d.status.Nodes)
	switch {
	case d.status.Leader != "":
	case quorum.Voters == 0:
		d.add(health.Critical, "", noLeader+"the cluster has not bootstrapped yet, so all initial nodes must run and list each other in --cluster.peer")
	case !quorum.Lost():
		d.add(health.Critical, "", noLeader+"an election takes a few seconds at most, unless the network between the nodes is broken")
	}
	if quorum.Voters == 2 && quorum.Reachable == 2 {
		d.add(health.Warning, "", "the cluster has only two voters and needs both, so one failure stops all writes; add a third node")
	}
	// A starting node gives the missing quorum as its own reason.
	if !strings.Contains(d.status.StartupWarning, quorum.Warning()) {
		d.add(criticalIf(quorum.Lost()), "", quorum.Warning())
	}
}

// checkLinks reports a node that is cut off from a part of the cluster. checkQuorum reports the
// voters that are down.
func (d *diagnosis) checkLinks(m peers.Status) {
	leader := d.status.Leader
	// A follower remembers a dead leader until its election timeout.
	leaderIsDown := slices.ContainsFunc(d.status.Nodes, func(n peers.Status) bool {
		return n.ID == leader && n.Role == peers.RoleUnreachable
	})
	unreachable := m.Role == peers.RoleUnreachable
	couldFollow := leader != "" && !leaderIsDown && m.ID != leader && m.CanVote()
	switch {
	case unreachable && m.Alive && !m.Restarting:
		d.add(health.Warning, m.ID, fmt.Sprintf("node %s seems to be running, but does not respond to this node; if it is not overloaded, %s", m.ID, linkRemedy))
	case unreachable && !m.Voter:
		d.add(health.Warning, m.ID, fmt.Sprintf("node %s, which is not a voter, is unreachable; restart it, or remove it if it is permanently lost", m.ID))
	case unreachable, m.Restarting:
	case couldFollow && m.Hears == "":
		d.findings = append(d.findings, health.Finding{
			Severity: health.Warning, Node: m.ID, Remedy: linkRemedy, Transient: true,
			Text: fmt.Sprintf("node %s is running, but does not follow the leader %s, so it can neither store samples nor help to commit them", m.ID, leader),
		})
	}
}

func (d *diagnosis) checkFaults(n nodeStatus) {
	if n.Err != "" {
		d.addFor(n, health.Critical, "has stopped applying the Raft log: %s; %s", n.Err, rejoinRemedy)
	}
	if n.Corruption != "" {
		d.addFor(n, health.Critical, "has corrupt data: %s; check its disk, and restart the node so that it repairs itself from its peers", n.Corruption)
	}
	// The disk and the clock can be wrong before the node counts as degraded. Each is reported once.
	const diskRemedy, clockRemedy = "; free up space or grow the volume", "; synchronize the clock with NTP"
	diskSeverity, wrongClock := criticalIf(n.Disk == disk.Critical.String()), math.Abs(n.ClockOffset) > maxClockOffset
	reported := map[health.Reason]bool{}
	for _, c := range n.Degraded.get() {
		if n.isIsland() && isConfigurationDifference(c) {
			continue
		}
		reported[c.Reason] = true
		switch c.Reason {
		case health.DiskSpace:
			d.add(diskSeverity, n.ID, c.Warning(n.ID)+diskRemedy)
		case health.Clock:
			d.add(criticalIf(wrongClock), n.ID, c.Warning(n.ID)+clockRemedy)
		case health.CorruptData: // Reported above.
		case health.OtherCluster, health.MissingFeature:
			d.add(health.Critical, n.ID, c.Warning(n.ID))
		default:
			d.add(health.Warning, n.ID, c.Warning(n.ID))
		}
	}
	if n.Disk != "" && !reported[health.DiskSpace] {
		d.add(diskSeverity, n.ID, fmt.Sprintf("free disk space on node %s is %s%s", n.ID, n.Disk, diskRemedy))
	}
	if wrongClock && !reported[health.Clock] {
		direction := "ahead of"
		if n.ClockOffset < 0 {
			direction = "behind"
		}
		d.addFor(n, health.Critical, "has a clock that is %.0fs %s the other nodes%s", math.Abs(n.ClockOffset), direction, clockRemedy)
	}
}

func (d *diagnosis) checkProgress(n nodeStatus) {
	switch {
	case n.CatchUp.get().Err != "":
		d.addFor(n, health.Info, "is catching up from a snapshot; the last attempt failed: %s", n.CatchUp.Value.Err)
	case n.CatchUp != nil:
		d.addFor(n, health.Info, "is catching up from a snapshot; no action is needed")
	case n.Recovering != "":
		d.addFor(n, health.Warning, "cannot vote yet: %s; it becomes a voter when it has caught up", n.Recovering)
	case n.Lag > maxLag:
		d.addFor(n, health.Warning, "is %d log entries behind; if the lag keeps growing, its disk or CPU is too slow", n.Lag)
	}
}

func (d *diagnosis) checkBucket(n nodeStatus) {
	bucket, leads := n.LongTermStorage.get(), n.Role == peers.RoleLeader
	if bucket.Err != "" {
		d.add(health.Warning, "", fmt.Sprintf("an object storage task is failing on node %s: %s; "+
			"the leader keeps retrying, and until then queries beyond the local retention may fail", n.ID, bucket.Err))
	}
	if leads && len(bucket.Missing) > 0 {
		d.add(health.Critical, "", "blocks are missing from object storage, so queries that need them fail; "+
			"the TSDB status page lists their time ranges: find out what deleted the blocks, and restore them from a backup")
	}
	if leads && bucket.AwaitingAdoption > 0 {
		d.add(health.Warning, "", fmt.Sprintf("deletes or retention cannot be applied to %s in object storage; "+
			"run deucalion bucket adopt if these blocks belong to this cluster", english.Plural(bucket.AwaitingAdoption, "unadopted block", "")))
	}
}

// isIsland reports whether the node is in island mode. It then runs its own configuration, so a
// difference from the agreed one is no fault.
func (n nodeStatus) isIsland() bool { return !n.Island.get().Since.IsZero() }

func isConfigurationDifference(c health.Condition) bool {
	return c.Reason == health.ScrapeConfigDiffers || c.Reason == health.RulesDiffer || c.Reason == health.RemoteWriteDiffers
}

// checkConfiguration leaves a node that differs only in cluster-wide settings to
// settings.Warnings, which names the values, and one that is degraded by its differences to
// checkFaults.
func (d *diagnosis) checkConfiguration(n nodeStatus) {
	isDegraded := slices.ContainsFunc(n.Degraded.get(), isConfigurationDifference)
	isSection := func(x rollout.Difference) bool {
		return !slices.ContainsFunc(n.SettingsDifferences.get(), func(s protocol.SettingDifference) bool { return s.Setting == x.Name })
	}
	for _, own := range cmp.Or(d.status.Configuration, &rollout.Status{}).Nodes {
		switch {
		case own.ID != n.ID:
		case own.State == rollout.ReloadFailed:
			d.findings = append(d.findings, health.Finding{ // The error may contain a semicolon.
				Severity: health.Warning, Node: n.ID, Text: "node " + n.ID + " " + own.Detail, Remedy: "its log has the details",
			})
		case !n.isIsland() && !isDegraded && slices.ContainsFunc(own.Differences, isSection):
			d.addFor(n, health.Warning, "%s; give all nodes the same files, and reload them", own.Detail)
		}
	}
}

func (d *diagnosis) checkDigests() {
	var differing []string
	mismatch := false
	for _, n := range d.reachable {
		mismatch = mismatch || n.Digest.get().Result == consistency.Mismatch
		if n.Digest.get().Differing {
			differing = append(differing, n.ID)
		}
	}
	if mismatch {
		d.add(health.Critical, "", fmt.Sprintf("the consistency check failed: the data on %s differs from the other nodes; %s, and report this as a bug",
			cmp.Or(strings.Join(differing, ", "), "some nodes"), rejoinRemedy))
	}
}

func (d *diagnosis) checkQuarantine() {
	seen := map[[2]string]bool{}
	for _, n := range d.reachable {
		for _, w := range n.Quarantined.get() {
			key := [2]string{w.Kind, w.Name}
			if seen[key] {
				continue
			}
			seen[key] = true
			d.findings = append(d.findings, health.Finding{ // The name may contain a semicolon.
				Severity: health.Critical,
				Text:     fmt.Sprintf("a %s is quarantined because it was running when %s crashed: %s", w.Kind, strings.Join(w.Nodes, " and "), w.Name),
				Remedy:   "read the logs from before the crashes; one node will retry it at " + w.Until.UTC().Format(time.RFC3339),
			})
		}
	}
}

func (d *diagnosis) checkSeries() {
	use, largest := d.status.Series, ""
	if len(use.Top) > 0 {
		largest = "; the metric with the most series is " + use.Top[0].Metric
		if use.Top[0].Label != "" {
			largest += ", and its label with the most values is " + use.Top[0].Label
		}
	}
	usage := fmt.Sprintf("%d series are in use, and the limit is %d", use.Used, use.Limit)
	remedy := fmt.Sprintf("; delete unneeded series, or give %s more memory%s", cmp.Or(use.LimitedBy, "the nodes"), largest)
	switch {
	case use.Short != "":
		d.add(health.Critical, "", "node "+use.Short+" is low on memory, so new series are rejected; existing series still accept samples"+largest)
	case use.Limit == 0:
	case use.Used >= use.Limit:
		d.add(health.Critical, "", usage+", so new series are rejected"+remedy)
	case float64(use.Used) >= seriesWarningRatio*float64(use.Limit):
		d.add(health.Warning, "", usage+remedy)
	}
}

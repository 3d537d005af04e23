// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package settings

import (
	"context"
	"fmt"
	"log/slog"
	"slices"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/deucaliondb/deucalion/cluster/attribute"
	"github.com/deucaliondb/deucalion/cluster/health"
	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/raftnode"
	"github.com/deucaliondb/deucalion/cluster/rollout"
)

// Warnings implements cluster.SettingsWarnings.
func Warnings(members []peers.Status) (warnings []string) {
	warnings = describeDifferences(members, func(protocol.SettingDifference) bool { return true })
	return append(warnings, describeUnequalFlags(members)...)
}

// RetentionWarnings implements cluster.RetentionWarnings.
func RetentionWarnings(members []peers.Status) []string {
	return describeDifferences(members, affectsRetention)
}

func describeDifferences(members []peers.Status, selected func(protocol.SettingDifference) bool) (warnings []string) {
	for _, m := range members {
		// A member that is unreachable or whose field is undecodable causes no warning.
		for _, d := range protocol.SettingsDifferencesField.Get(m).Or(nil) {
			if !selected(d) {
				continue
			}
			text := fmt.Sprintf("%s is %s on node %s, but the cluster-wide value is %s", d.Setting, d.Value, m.ID, d.InEffect)
			if len(d.InheritedFrom) > 0 {
				text += "; the node " + rollout.ExplainInherited(d.InheritedFrom)
			}
			warnings = append(warnings, text+"; configure all nodes alike")
		}
	}
	return warnings
}

// currentPoll returns the votes in the cached reports. ok is false while this node cannot know
// the settings in effect, because it has not caught up or has no quorum.
func (s *poller) currentPoll() (p Poll, ok bool) {
	_, caughtUp := s.freshness.Age()
	if !caughtUp || s.fsm.Settings().ClusterID == "" {
		return p, false
	}
	p = s.poll(s.cachedReports())
	return p, p.HasQuorum()
}

func (s *poller) ownDifferences(p Poll) []protocol.SettingDifference {
	if !s.votes() {
		return nil
	}
	return s.inheritance.get().Annotate(s.id, p.Differences(s.ownValues(), s.ownSettings().ExternalLabels, s.fsm.Settings()))
}

// currentDifferences returns the value of protocol.SettingsDifferencesField, or false if it cannot
// be known yet.
func (s *poller) currentDifferences() ([]protocol.SettingDifference, bool) {
	p, ok := s.currentPoll()
	if !ok {
		return nil, false
	}
	return s.ownDifferences(p), true
}

func newDiffersGauge(reg prometheus.Registerer) *prometheus.GaugeVec {
	differs := promauto.With(reg).NewGaugeVec(prometheus.GaugeOpts{
		Name: "deucalion_cluster_setting_differs",
		Help: "1 if this node's configured value for a cluster-wide setting differs from the value in effect.",
	}, []string{"setting"})
	for _, name := range names() {
		differs.WithLabelValues(name)
	}
	return differs
}

// watchDifferences reports this node's differences in the metric and the log until ctx is done. The
// leader also logs those of the other members.
func (s *poller) watchDifferences(ctx context.Context, logger *slog.Logger, metric *prometheus.GaugeVec) {
	log := newDifferenceLog(logger)
	for raftnode.AwaitReview(ctx, s.peers) {
		p, ok := s.currentPoll()
		if !ok {
			continue
		}
		own := s.ownDifferences(p)
		for _, name := range names() {
			differs := 0.0
			if slices.ContainsFunc(own, func(d protocol.SettingDifference) bool { return d.Setting == name }) {
				differs = 1
			}
			metric.WithLabelValues(name).Set(differs)
		}
		log.Observe(s.id, own)
		if !s.raft.IsLeader() {
			log.ForgetOthers(s.id)
			continue
		}
		for id, r := range s.cachedReports() {
			// There is nothing to compare if the settings are not reported or are undecodable.
			v := protocol.SettingsAttr.Get(r)
			if v.State == attribute.Present {
				differences := p.Differences(v.Value, reportedLabels(r), s.fsm.Settings())
				log.Observe(id, s.inheritance.get().Annotate(id, differences))
			}
		}
	}
}

// configurationInEffect returns the value of protocol.ConfigInEffectField. It returns false whenever
// protocol.SettingsDifferencesField cannot be known, which tells readers that a missing
// protocol.SettingsDifferencesField is no proof of agreement.
func (m *Manager) configurationInEffect() (string, bool) {
	_, known := m.poller.currentPoll()
	return m.Agreement().View().Agreed.Effective().Digest(), known
}

// checkBucketConfigured fails on a node without a bucket if a majority of the voters has one. On a
// node with a bucket, the uploader checks the access.
func (s *poller) checkBucketConfigured() health.Result {
	if !s.fsm.Settings().Bucket || s.ownSettings().Bucket {
		return health.Result{}
	}
	if !s.poll(s.cachedReports()).MajorityHasBucket() {
		return health.Result{}
	}
	return health.Degradedf("the cluster uses object storage, but this node has none; set --objstore.config-file")
}

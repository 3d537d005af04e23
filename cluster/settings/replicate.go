// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package settings

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"

	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/cluster/gossip"
	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/raftnode"
	"github.com/deucaliondb/deucalion/cluster/replication"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/internal/timeutil"
)

const (
	settingsTask = "settings"
)

// ApplySettings makes the leader poll the voters and run the leader tasks that depend on their
// configuration (LeaderTask.OnReload). It returns when the resulting changes are in effect on this
// node; a value that has no majority yet is not an error. Call it on any node after the result of
// Config.Settings or Config.Retention has changed. The default timeout is 10 s.
func (m *Manager) ApplySettings(ctx context.Context) error {
	ctx, cancel := raftnode.WithTimeout(ctx, raftnode.DefaultTimeout)
	defer cancel()
	index, _, err := raftnode.RunOnLeader(ctx, m.leader, protocol.ReloadCall, protocol.AdminRequest{}, m.reloadAsLeader)
	if err != nil {
		return err
	}
	if m.disk.Full() != nil {
		return nil // This node may not get the entries until the new settings have freed its disk.
	}
	if err := m.fsm.Wait(ctx, index); err != nil {
		return fmt.Errorf("wait for index %d: %w", index, err)
	}
	return nil
}

// reloadAsLeader is the leader's part of ApplySettings. It returns a log index at which all changes
// are in effect. The work is done on the goroutines of the leader tasks, so that a proposal based
// on an older configuration cannot overtake one based on a newer configuration.
func (m *Manager) reloadAsLeader(ctx context.Context, _ protocol.AdminRequest) (index uint64, err error) {
	leaderCtx := m.leader.Context()
	if !m.raft.IsLeader() {
		return 0, raftnode.ErrNotLeader
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(leaderCtx, cancel)()
	m.peers.Poll(ctx, m.raft.OtherVoters()...) // The cached reports may predate the reload.
	if err := m.leadership.RunReloadTasks(ctx); err != nil {
		return 0, err
	}
	return m.raft.CommitIndex(), nil
}

// ExternalLabels returns the external labels in effect, given those of this node's configuration
// file. They are the same on all nodes; a single-node cluster uses its own file.
func (m *Manager) ExternalLabels(own labels.Labels) labels.Labels {
	inEffect := m.fsm.Settings()
	if inEffect.ClusterID == "" || len(m.raft.Servers()) == 1 {
		return own
	}
	return inEffect.ExternalLabels
}

// replicator runs on the leader and writes the cluster-wide settings to the log.
type replicator struct {
	identity *raftnode.Identity
	raft     *raftnode.Raft
	fsm      *fsm.FSM
	network  *raftnode.Network
	peers    *peers.Table
	poller   *poller
	window   *outageWindow
	hold     *levelHold
	requests *replication.Path
	logger   *slog.Logger

	leadership *raftnode.Leadership

	// inDoubt is set after a failed proposal of a higher level, which may still be committed.
	inDoubt bool
}

// initCluster prepares the cluster to serve: a new one gets its ID and its first settings, and one with
// old data its log format level. It returns false if ctx is done first. An entry of the current term
// must have been applied, so that the settings in the log are already known.
func (s *replicator) initCluster(ctx context.Context) bool {
	for ctx.Err() == nil {
		isNew := s.identity.ClusterID() == ""
		if !isNew && s.fsm.Settings().CanServe() {
			return true
		}
		next := s.raisedSettings
		if isNew {
			next = s.firstSettings
		}
		fresh := s.peers.Poll(ctx, s.raft.OtherVoters()...)
		want, err := next(fresh)
		if err != nil || raftnode.CheckPeerReleases(fresh) != nil { // Package membership reports the latter.
			timeutil.Sleep(ctx, raftnode.MinBackoff)
			continue
		}
		if isNew {
			s.logger.Info("Assigning an ID to the new cluster", "cluster_id", want.ClusterID)
		} else {
			s.logger.Info("Raising the log format level of old data", "from", s.fsm.Settings().MinVersion, "to", want.MinVersion)
		}
		if _, err := s.requests.ProposeAsLeader(ctx, entry.EncodeSettings(want)); err != nil {
			s.leadership.ReportFailure(ctx, settingsTask, err)
			timeutil.Sleep(ctx, raftnode.ReviewInterval)
		}
	}
	return false
}

// firstSettings returns the settings of a new cluster, at the highest level that all founders support.
func (s *replicator) firstSettings(fresh map[string]peers.Report) (entry.Settings, error) {
	level := s.fsm.Level()
	for _, id := range s.raft.OtherMembers() {
		gossiped, _ := s.network.Gossip().Member(id) // A founder may have gone down since the bootstrap.
		level = min(level, cmp.Or(fresh[id].Level, gossiped.Level, level))
	}
	first, err := s.desired(s.fsm.Settings(), fresh, level)
	first.ClusterID = gossip.RandomID(8)
	return first, err
}

// raisedSettings returns the settings in effect at the lowest level that serves. That needs only a
// quorum, so that a lost node cannot block an upgrade. The other values stay, because the retention
// must see them to give a change its undo window. Only a bucket is added, which old levels do not record.
func (s *replicator) raisedSettings(fresh map[string]peers.Report) (entry.Settings, error) {
	raised := s.fsm.Settings()
	agreed, err := s.desired(raised, fresh, entry.LevelPreviousRelease)
	raised.MinVersion = agreed.MinVersion
	if !raised.Bucket {
		raised.Bucket, raised.BucketRetention = agreed.Bucket, agreed.BucketRetention
	}
	return raised, err
}

// reconcile is the leader task that replicates the settings that the voters agree on.
func (s *replicator) reconcile(ctx context.Context) error {
	level, holdErr := s.hold.review(ctx)
	return errors.Join(holdErr, s.replicate(ctx, level))
}

// replicate proposes the desired settings, with at least the given level, if they are not in effect.
func (s *replicator) replicate(ctx context.Context, level uint32) error {
	// Settings that are derived from the state before a pending entry would lower the level again.
	if s.inDoubt {
		if _, err := s.requests.ProposeAsLeader(ctx, entry.EncodeNoop()); err != nil {
			return err
		}
		s.inDoubt = false
	}
	have := s.fsm.Settings()
	// Samples wait for the wider window, so it must not depend on the reports of the voters.
	want, pollErr := s.desired(have, s.poller.cachedReports(), level)
	want = s.window.adjust(want)
	if want == have {
		return pollErr
	}
	s.window.logChange(have, want)
	s.logger.Info("Proposing new cluster-wide settings", "settings", fmt.Sprintf("%+v", want))
	_, err := s.requests.ProposeAsLeader(ctx, entry.EncodeSettings(want))
	s.inDoubt = err != nil && want.MinVersion > have.MinVersion
	return cmp.Or(err, pollErr)
}

// desired returns the settings that should replace have, given fresh reports of the other nodes. It
// returns have and raftnode.ErrNotLeader if no quorum has responded, so that callers retry.
func (s *replicator) desired(have entry.Settings, fresh map[string]peers.Report, level uint32) (entry.Settings, error) {
	want := have
	want.MinVersion = max(have.MinVersion, level)
	if s.poller.hasOwnSettings() {
		poll := s.poller.poll(fresh)
		if !poll.HasQuorum() {
			return have, raftnode.ErrNotLeader
		}
		want = poll.Decide(have, want.MinVersion)
	}
	_, many := s.network.Machines()
	want.ManyMachines = many || s.fsm.Settings().ManyMachines
	return want, nil
}

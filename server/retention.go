// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package server

import (
	"cmp"
	"context"
	"time"

	"github.com/deucaliondb/deucalion/api"
	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/imports"
	"github.com/deucaliondb/deucalion/cluster/retention"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/history/shipper"
	"github.com/deucaliondb/deucalion/server/reload"
	"github.com/deucaliondb/deucalion/storage/expiry"
)

// retention returns the limits that apply if the configuration file sets none.
func (c StorageConfig) retention() reload.Retention {
	r := reload.Retention{Time: c.RetentionTime, Size: c.RetentionSize}
	noLimitSet := r.Time == 0 && r.Size == 0
	if noLimitSet {
		r.Time = imports.DefaultRetention
	}
	if r.Time < 0 { // More than 292 years overflow. Prometheus uses 100 years in that case.
		r.Time = reload.MaxRetention
	}
	return r
}

func (s *Server) retentionChoice() imports.Choice {
	c, flags := s.reloader.Config(), s.cfg.Storage
	isSet := c.SetsRetention || flags.RetentionTime != 0
	return imports.Choice{
		Chosen:  isSet && c.RetentionTime() == imports.DefaultRetention,
		Pending: c.Absent && !isSet && flags.RetentionSize == 0 && flags.RetentionPolicyFile == "",
	}
}

// localRetentionLimits returns the node's local retention. A rule that keeps series for longer extends
// the retention time, unless object storage keeps them.
func (s *Server) localRetentionLimits(c *reload.Config) reload.Retention {
	limits := c.Retention(s.cfg.DataDir)
	if s.cfg.LongTerm.ConfigFile == "" {
		limits.Time = c.Policy.Policy.Extend(limits.Time)
	}
	return limits
}

// retentionInEffect returns the cluster's retention times and size limit. This node's own values
// stand in until the leader has replicated any.
func (s *Server) retentionInEffect(repl *replication) (expiry.Times, int64) {
	times := repl.FSM.RetentionState().Times
	age, size := repl.Cluster.Settings.RetentionLimits()
	if !times.Known() {
		times.Local = cmp.Or(age, expiry.Forever)
		settings := s.localSettings()
		if settings.Bucket {
			times.Bucket = cmp.Or(settings.BucketRetention, expiry.Forever)
		}
	}
	return times, size
}

// localLimits returns the limits that are in effect for local storage.
func (s *Server) localLimits(repl *replication) reload.Retention {
	age, size := repl.Cluster.Settings.RetentionLimits()
	return reload.Retention{Time: age, Size: size}
}

// defaultRetention returns how long the cluster keeps the series that match no rule, on the nodes or
// in object storage.
func (s *Server) defaultRetention(repl *replication) time.Duration {
	p := repl.FSM.RetentionPolicy()
	if p.HasDefault() {
		return p.DefaultRetention()
	}
	times, _ := s.retentionInEffect(repl)
	return times.Longest()
}

// formatLimits returns the limits that apply in addition to a policy.
func formatLimits(t expiry.Times, size int64) expiry.Limits {
	l := expiry.Limits{SizeBytes: size}
	if t.Bucket != 0 {
		l.Nodes, l.Bucket = expiry.FormatRetention(t.Local), expiry.FormatRetention(t.Bucket)
	}
	return l
}

// previewPolicy returns the effect that the rules of a policy file would have now.
func (s *Server) previewPolicy(ctx context.Context, repl *replication, rules expiry.Policy) (*expiry.Preview, error) {
	times, size := s.retentionInEffect(repl)
	if times.Bucket != 0 {
		if repl.FSM.RetentionPolicy().HasDefault() { // The policy that is being replaced has extended the time.
			times.Bucket = s.cfg.LongTerm.Retention
		}
		times.Bucket = cmp.Or(rules.Extend(times.Bucket), expiry.Forever)
	}
	result, err := s.longTerm.Retention.PreviewPolicy(ctx, append(rules, expiry.Rule{Retention: s.defaultRetention(repl)}), times.Bucket)
	if err != nil {
		return nil, err
	}
	result.Limits = formatLimits(times, size)
	return result, nil
}

// retentionOptions returns the API's view of the retention policy.
func (s *Server) retentionOptions(repl *replication) api.RetentionOptions {
	votes, policy := repl.Cluster.Settings.CachedRetentionVotes, repl.FSM.RetentionPolicy
	return api.RetentionOptions{
		Own:      func() (string, time.Duration) { return s.reloader.Config().Policy.Vote, s.defaultRetention(repl) },
		Paused:   func() bool { return retention.IsPaused(policy(), votes()) },
		NoQuorum: func() bool { return !retention.HasQuorum(votes()) },
		Preview: func(ctx context.Context, rules expiry.Policy) (*expiry.Preview, error) {
			return s.previewPolicy(ctx, repl, rules)
		},
		Limits: func() expiry.Limits { return formatLimits(s.retentionInEffect(repl)) },
		Choice: s.retentionChoice,
		Hidden: s.longTerm.Retention.HiddenSamples,
	}
}

// registerRetention makes c expire samples while it is the leader. It must be called before c
// starts.
func (s *Server) registerRetention(env environment, c *cluster.Node, f *fsm.FSM) {
	limits := func() (time.Duration, int64) {
		own := s.localRetention()
		if own.Percentage > 0 {
			own.Size = cmp.Or(c.Settings.Volume().Share(own.Percentage), own.Size)
		}
		return own.Time, own.Size
	}
	policy := func() expiry.Policy { return s.reloader.Config().Policy.Policy }
	notUploaded := shipper.OldestNotUploaded(f)
	c.Maintenance.SetOldestNotUploaded(notUploaded)
	retention.Register(c, f, limits, policy, notUploaded, env.componentLogger("retention"), env.registerer)
}

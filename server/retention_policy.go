// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package server

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"time"

	"github.com/deucaliondb/deucalion/api"
	"github.com/deucaliondb/deucalion/cluster/retention"
	"github.com/deucaliondb/deucalion/storage/expiry"
)

// policyFile is the content of --storage.retention.policy-file. The zero value stands for a node
// without the flag.
type policyFile struct {
	// policy includes the default rule, if it needs one.
	policy expiry.Policy
	// vote is the node's cluster.Retention.Policy.
	vote string
	// warnings describe valid rules that are probably mistakes.
	warnings []string
}

// policyLoader reads the retention policy file.
type policyLoader struct {
	path     string // "" if there is none
	longTerm LongTermConfig
}

// load reads and validates the file. local is the node's retention time.
func (l policyLoader) load(local time.Duration) (f policyFile, err error) {
	if l.path == "" {
		return f, nil
	}
	text, err := expiry.ReadFile(l.path)
	if err == nil {
		f.policy, err = expiry.Parse(text)
	}
	if err != nil {
		return f, fmt.Errorf("--storage.retention.policy-file=%s: %w", l.path, err)
	}
	if l.longTerm.ConfigFile == "" {
		f.policy = f.policy.WithDefault(local)
	} else {
		f.policy = f.policy.WithBucketDefault(local, l.longTerm.Retention)
	}
	f.vote, f.warnings = cmp.Or(f.policy.Hash(), expiry.NoRules), expiry.Warnings(text)
	return f, nil
}

// checksum changes when the content of the file does.
func (l policyLoader) checksum() string {
	if l.path == "" {
		return ""
	}
	text, err := expiry.ReadFile(l.path)
	return fmt.Sprintf("%x %v", sha256.Sum256(text), err)
}

// retentionLimits returns the node's local retention. A rule that keeps series for longer extends
// the retention time, unless object storage keeps them.
func (s *Server) retentionLimits(c *configuration) retentionLimits {
	limits := c.retention(s.cfg.DataDir)
	if s.cfg.LongTerm.ConfigFile == "" {
		limits.time = c.policy.policy.Extend(limits.time)
	}
	return limits
}

// retentionInEffect returns the cluster's retention times and size limit. This node's own values
// stand in until the leader has replicated any.
func (s *Server) retentionInEffect(repl *Replication) (expiry.Times, int64) {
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
func (s *Server) localLimits(repl *Replication) retentionLimits {
	age, size := repl.Cluster.Settings.RetentionLimits()
	return retentionLimits{time: age, size: size}
}

// defaultRetention returns how long the cluster keeps the series that match no rule, on the nodes or
// in object storage.
func (s *Server) defaultRetention(repl *Replication) time.Duration {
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
func (s *Server) previewPolicy(ctx context.Context, repl *Replication, rules expiry.Policy) (*expiry.Preview, error) {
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
func (s *Server) retentionOptions(repl *Replication) api.RetentionOptions {
	votes, policy := repl.Cluster.Settings.CachedRetentionVotes, repl.FSM.RetentionPolicy
	return api.RetentionOptions{
		Own:      func() (string, time.Duration) { return s.reloader.config().policy.vote, s.defaultRetention(repl) },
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

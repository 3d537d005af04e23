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
	"github.com/deucaliondb/deucalion/internal/expiry"
	"github.com/deucaliondb/deucalion/internal/preview"
	"github.com/deucaliondb/deucalion/server/internal/node"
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

// defaultRetention returns how long this node would keep the series that match no rule, on the nodes
// or in object storage.
func (s *Server) defaultRetention() time.Duration {
	local := cmp.Or(s.reloader.config().retentionTime(), expiry.Forever)
	if s.cfg.LongTerm.ConfigFile == "" {
		return local
	}
	return max(local, cmp.Or(s.cfg.LongTerm.Retention, expiry.Forever))
}

// limitsUnder returns the limits that this node applies in addition to a policy.
func (s *Server) limitsUnder(p expiry.Policy) expiry.Limits {
	local := s.reloader.config().retention(s.cfg.DataDir)
	l := expiry.Limits{SizeBytes: local.size}
	if s.cfg.LongTerm.ConfigFile != "" {
		l.Nodes = expiry.FormatRetention(cmp.Or(local.time, expiry.Forever))
		l.Bucket = expiry.FormatRetention(cmp.Or(p.Extend(s.cfg.LongTerm.Retention), expiry.Forever))
	}
	return l
}

// previewPolicy returns the effect that the rules of a policy file would have now.
func (s *Server) previewPolicy(ctx context.Context, rules expiry.Policy) (*preview.Result, error) {
	result, err := s.longTerm.PreviewPolicy(ctx, append(rules, expiry.Rule{Retention: s.defaultRetention()}), rules.Extend(s.cfg.LongTerm.Retention))
	if err != nil {
		return nil, err
	}
	result.Limits = s.limitsUnder(rules)
	return result, nil
}

// retentionOptions returns the API's view of the retention policy.
func (s *Server) retentionOptions(repl *node.Replication) api.RetentionOptions {
	votes, policy := repl.Cluster.CachedRetentionVotes, repl.FSM.RetentionPolicy
	return api.RetentionOptions{
		Own:      func() (string, time.Duration) { return s.reloader.config().policy.vote, s.defaultRetention() },
		Paused:   func() bool { return retention.IsPaused(policy(), votes()) },
		NoQuorum: func() bool { return !retention.HasQuorum(votes()) },
		Preview:  s.previewPolicy,
		Limits:   func() expiry.Limits { return s.limitsUnder(policy()) },
		Hidden:   func() *preview.Hidden { return s.longTerm.HiddenSamples() },
	}
}

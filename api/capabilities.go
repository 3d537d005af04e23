// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api

import (
	"context"
	"errors"
	"net/http"

	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"

	"github.com/deucaliondb/deucalion/api/internal/leaderwatch"
	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/imports"
	"github.com/deucaliondb/deucalion/history/catalog"
	"github.com/deucaliondb/deucalion/history/ship"
	"github.com/deucaliondb/deucalion/internal/config/rollout"
	"github.com/deucaliondb/deucalion/internal/coordination/attribute"
	"github.com/deucaliondb/deucalion/internal/rules/rulegroups"
	"github.com/deucaliondb/deucalion/monitor/ruler"
)

// The interfaces in Config are released and cannot grow, so the handlers use these larger ones,
// which newAPI resolves once. An embedder's implementation that lacks any of the additional methods
// gets the fallbacks for all of them.
type (
	// fullCluster's methods are documented at cluster.Node.
	fullCluster interface {
		Cluster
		rollout.Provider
		attribute.FieldPublisher
		Stopping() bool
		HasCaughtUp() bool
		Recovering() error
		HasQuorum() bool
		Leaderless() error
		CannotCatchUp(index uint64) error
		Servers() []string
		MembersChanged() <-chan struct{}
		ForceRemovePeer(ctx context.Context, id string) (*cluster.Removal, error)
		HeldUpgrade() *cluster.HeldUpgrade
		ConfirmUpgrade(ctx context.Context) (cluster.Confirmation, error)
	}

	fullRuler interface {
		Ruler
		Evaluation(ctx context.Context) (rulegroups.Evaluation, error)
	}

	fullBucket interface {
		BucketAdmin
		InheritDeletes(ctx context.Context, source string, deletes []catalog.Mask) (int, error)
	}

	// fullImporter has no fallback. Without it, the node neither backfills rules nor exports
	// long-term storage.
	fullImporter interface {
		Importer
		Export(ctx context.Context, source storage.Queryable, m tsdb.BlockMeta) (string, tsdb.BlockMeta, error)
		ImportBlocks(ctx context.Context, dirs ...string) (*imports.Report, error)
		Retention() imports.Retention
	}
)

var (
	_ fullCluster  = (*cluster.Node)(nil)
	_ fullRuler    = (*ruler.Ruler)(nil)
	_ fullBucket   = (*ship.Admin)(nil)
	_ fullImporter = (*imports.Importer)(nil)
)

func resolveCluster(c Cluster) fullCluster {
	if full, ok := c.(fullCluster); ok {
		return full
	}
	return basicCluster{c}
}

// basicCluster adapts a Cluster that has only the released methods.
type basicCluster struct{ Cluster }

func (basicCluster) Agreement() *rollout.Registry      { return rollout.NewRegistry("") }
func (basicCluster) AddStatusField(string, func() any) {}
func (c basicCluster) Stopping() bool                  { return errors.Is(c.Ready(), cluster.ErrStopped) }
func (basicCluster) HasCaughtUp() bool                 { return false } // checkServing infers it from Ready.
func (basicCluster) Recovering() error                 { return nil }
func (basicCluster) HasQuorum() bool                   { return true }
func (basicCluster) Leaderless() error                 { return nil }
func (basicCluster) CannotCatchUp(uint64) error        { return nil }
func (basicCluster) Servers() []string                 { return nil }
func (basicCluster) MembersChanged() <-chan struct{}   { return leaderwatch.NextPoll() }
func (basicCluster) HeldUpgrade() *cluster.HeldUpgrade { return nil }

func (c basicCluster) ForceRemovePeer(ctx context.Context, id string) (*cluster.Removal, error) {
	return c.RemovePeer(ctx, id)
}

func (basicCluster) ConfirmUpgrade(context.Context) (cluster.Confirmation, error) {
	return cluster.Confirmation{}, apiError{error: errors.New("this server cannot confirm upgrades"), code: http.StatusNotImplemented}
}

func resolveRuler(cfg *Config) fullRuler {
	if full, ok := cfg.Ruler.(fullRuler); ok {
		return full
	}
	return basicRuler{cfg.Ruler, cfg.RuleGroups.Evaluated}
}

// basicRuler adapts a Ruler that has only the released methods. It is its own Evaluation.
type basicRuler struct {
	Ruler
	stored func() []rulegroups.Status // May be nil.
}

func (r basicRuler) Evaluation(ctx context.Context) (rulegroups.Evaluation, error) {
	return r, r.Evaluates(ctx)
}

func (basicRuler) AwaitingEvaluation() int                            { return 0 }
func (basicRuler) HeldRules() map[rulegroups.HeldRule]rulegroups.Hold { return nil }

func (r basicRuler) StoredGroups() []rulegroups.Status {
	if r.stored == nil {
		return nil
	}
	return r.stored()
}

// resolveBucket returns nil if b is nil.
func resolveBucket(b BucketAdmin) fullBucket {
	if full, ok := b.(fullBucket); ok || b == nil {
		return full
	}
	return basicBucket{b}
}

// basicBucket adapts a BucketAdmin that has only the released methods.
type basicBucket struct{ BucketAdmin }

func (basicBucket) InheritDeletes(context.Context, string, []catalog.Mask) (int, error) {
	return 0, badData(errors.New("this server cannot inherit deletes"))
}

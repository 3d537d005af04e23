// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rules

import (
	"context"
	"io"
	"net/http"
	"net/netip"
	"slices"
	"time"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/attribute"
	"github.com/deucaliondb/deucalion/cluster/health"
	"github.com/deucaliondb/deucalion/cluster/rollout"
)

var (
	// rulesAttr is the hash of the rules that a node has loaded. See ruleSet. It and
	// alertRelabelingAttr are only for /api/v1/cluster.
	rulesAttr = attribute.NewKey[string]("rules_hash")
	// alertRelabelingAttr is the result of hashAlertRelabeling.
	alertRelabelingAttr = attribute.NewKey[string]("alert_relabeling_hash")
	// alertmanagersAttr lists the URLs of the Alertmanagers to which a node can relay alerts.
	alertmanagersAttr = attribute.NewKey[[]string]("alertmanagers")
)

// Peers is the part of *cluster.Node through which a Ruler works with the rulers of other nodes.
// The methods are documented there.
type Peers interface {
	rollout.Provider
	ID() string
	CurrentTerm() uint64
	Voters() []string
	Members() []cluster.Member
	MembersChanged() <-chan struct{}
	Machines() (byNode map[string]string, many bool)
	SharedAddresses() []netip.Addr
	PublishAttribute(name string, value func() any)
	AddHealthCheck(reason health.Reason, check health.Check)
	HandlePeers(pattern string, h http.Handler)
	AskPeer(ctx context.Context, id, method, uri string, header http.Header, body io.Reader) (*http.Response, error)
}

// otherMembers returns the live members except for this node. p may be nil.
func otherMembers(p Peers) []cluster.Member {
	if p == nil {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(p.Members()), func(m cluster.Member) bool { return m.ID == p.ID() })
}

// joinPeers publishes this node's rules, Alertmanagers and health, and serves relay requests.
func (r *Ruler) joinPeers(p Peers) {
	for attr, section := range map[attribute.Key[string]]rollout.Section{rulesAttr: rollout.Rules, alertRelabelingAttr: rollout.AlertRelabeling} {
		attr.PublishOptional(p, func() (string, bool) {
			hash := r.agreement.View().Own()[section][rollout.Whole]
			return hash, hash != ""
		})
	}
	startedAttr.Publish(p, func() time.Time { return r.createdAt })
	alertmanagersAttr.Publish(p, func() []string {
		if t := r.current.Load(); t != nil && t.IslandMode {
			return nil // An island sends its own alerts, and would only add the false ones of a broken peer.
		}
		return r.discovery.relayURLs()
	})
	p.AddHealthCheck(health.RulesDiffer, r.checkRules)
	p.AddHealthCheck(health.StoredRules, r.stored.check)
	p.AddHealthCheck(health.CannotNotify, func() health.Result {
		if t := r.current.Load(); t != nil {
			return t.notifier.relay.health()
		}
		return health.Result{}
	})
	r.publishIslandReports(p)
	p.HandlePeers(relayPath, &relayHandler{term: p.CurrentTerm, endpoints: r.discovery.endpointsOf})
}

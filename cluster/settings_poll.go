// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"context"
	"slices"
	"time"

	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/cluster/internal/agreement"
	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/fsm/entry"
)

const (
	// Peer attributes with a node's own configuration.
	attrSettings = "settings"
	attrLabels   = "external_labels"

	// restartGrace is how long a voter that stopped responding is assumed to be restarting.
	restartGrace = 2 * time.Minute
)

// Retention is the local retention that a node is configured with. 0 means no limit.
type Retention struct {
	Time time.Duration
	// Size is the limit for the node's blocks in bytes.
	Size int64
	// Percentage is set if Size was computed as a share of the disk, in which case equally
	// configured nodes may have different sizes.
	Percentage float64
}

// AgreedRetention polls the voters and returns the shortest age at which a majority of all voters
// would drop local samples. A voter that does not respond within a second, or whose release does
// not report its retention, counts as keeping everything. 0 means that nothing may be dropped by
// age right now; it does not imply that the configured retention has grown.
func (c *core) AgreedRetention(ctx context.Context) time.Duration {
	return c.poll(c.table.Ask(ctx, c.otherVoters()...)).Retention()
}

func (c *core) otherVoters() []string {
	return slices.DeleteFunc(c.Voters(), func(id string) bool { return id == c.id })
}

// ownSettings returns the replicated settings as this node is configured. A node without
// Config.Settings accepts those in effect.
func (c *core) ownSettings() entry.Settings {
	s := c.fsm.Settings()
	if c.cfg.Settings != nil {
		s = c.cfg.Settings()
	}
	if retention := c.bucketRetention.Load(); retention > 0 {
		s.Bucket, s.BucketRetention = true, time.Duration(retention)
	}
	return s
}

// SetBucketRetention makes this node vote for a bucket with a retention above 0, whatever
// Config.Settings says of them.
func (c *core) SetBucketRetention(retention time.Duration) { c.bucketRetention.Store(int64(retention)) }

// ownValues returns this node's vote on the cluster-wide settings.
func (c *core) ownValues() agreement.Values {
	s := c.ownSettings()
	v := agreement.Values{
		Bucket: s.Bucket, BucketRetention: s.BucketRetention, MaxExemplars: s.MaxExemplars,
		OutOfOrderWindow: s.OutOfOrderWindow.Truncate(time.Millisecond),
		ReplicaLabels:    agreement.SplitNames(s.ReplicaLabels),
	}
	if c.cfg.Retention != nil {
		r := c.cfg.Retention()
		v.RetentionTime, v.RetentionSize, v.RetentionPercentage = r.Time, r.Size, r.Percentage
	}
	return v
}

// poll collects the votes from fresh reports of the other nodes. This node's vote comes first.
func (c *core) poll(fresh map[string]peers.Report) agreement.Poll {
	voters := c.Voters()
	p := agreement.Poll{Voters: len(voters)}
	if slices.Contains(voters, c.id) {
		p.Values = append(p.Values, c.ownValues())
		p.Labels = append(p.Labels, c.ownSettings().ExternalLabels)
	}
	for _, id := range voters {
		if id == c.id {
			continue
		}
		var v agreement.Values
		if r, ok := fresh[id]; ok {
			p.Labels = append(p.Labels, reportedLabels(r))
			if r.Hear(attrSettings, &v) {
				p.Values = append(p.Values, v)
			}
		} else if r, ok := c.table.Within(id, restartGrace); ok && r.Hear(attrSettings, &v) {
			p.Restarting = append(p.Restarting, v)
		}
	}
	return p
}

func reportedLabels(r peers.Report) labels.Labels {
	ls := labels.EmptyLabels()
	r.Hear(attrLabels, &ls)
	return ls
}

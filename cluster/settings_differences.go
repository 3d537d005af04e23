// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/deucaliondb/deucalion/cluster/internal/agreement"
	"github.com/deucaliondb/deucalion/cluster/peers"
)

// fieldDifferences is the status field that lists the settings in which a node differs.
const fieldDifferences = "settings_differences"

// SettingsWarnings returns one sentence for each setting in which a member's configuration differs
// from the cluster-wide value. The members are those that Node.Nodes returns.
func SettingsWarnings(members []peers.Status) (warnings []string) {
	for _, m := range members {
		var differences []agreement.Difference
		m.Hear(fieldDifferences, &differences)
		for _, d := range differences {
			warnings = append(warnings, fmt.Sprintf("%s is %s on node %s, but the cluster-wide value is %s; configure all nodes alike",
				d.Setting, d.Value, m.ID, d.InEffect))
		}
	}
	return warnings
}

// currentPoll returns the votes in the cached reports. ok is false while this node cannot know
// the settings in effect, because it has not caught up or has no quorum.
func (c *core) currentPoll() (p agreement.Poll, ok bool) {
	if _, caughtUp := c.fresh.Age(); !caughtUp || c.fsm.Settings().ClusterID == "" {
		return p, false
	}
	p = c.poll(c.Reports())
	return p, p.HasQuorum()
}

func (c *core) ownDifferences(p agreement.Poll) []agreement.Difference {
	return p.Differences(c.ownValues(), c.ownSettings().ExternalLabels, c.fsm.Settings())
}

// differencesStatus returns the value of fieldDifferences.
func (c *core) differencesStatus() any {
	if p, ok := c.currentPoll(); ok {
		return c.ownDifferences(p)
	}
	return nil
}

// watchSettings reports this node's differences in its metric and its log. The leader also logs
// those of the other members.
func (c *core) watchSettings(ctx context.Context) {
	log := agreement.NewLog(c.logger)
	for tick := time.Tick(settingsEvery); ; {
		select {
		case <-ctx.Done():
			return
		case <-tick:
		}
		p, ok := c.currentPoll()
		if !ok {
			continue
		}
		own := c.ownDifferences(p)
		for _, name := range agreement.Names {
			differs := 0.0
			if slices.ContainsFunc(own, func(d agreement.Difference) bool { return d.Setting == name }) {
				differs = 1
			}
			c.metrics.settingDiffers.WithLabelValues(name).Set(differs)
		}
		log.Observe(c.id, own)
		if !c.IsLeader() {
			log.ForgetOthers(c.id)
			continue
		}
		for id, r := range c.Reports() {
			if v := (agreement.Values{}); r.Hear(attrSettings, &v) {
				log.Observe(id, p.Differences(v, reportedLabels(r), c.fsm.Settings()))
			}
		}
	}
}

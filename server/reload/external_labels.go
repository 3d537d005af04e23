// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package reload

import (
	"context"
	"fmt"
	"time"

	"github.com/prometheus/prometheus/model/labels"
)

const (
	// labelSyncInterval is how often a node checks whether the cluster's external labels have
	// changed.
	labelSyncInterval = time.Second
	// settingsTimeout bounds the wait for the leader after a reload. It is longer than an election.
	settingsTimeout = 10 * time.Second

	labelsDifferNotification = "The external labels in this node's configuration file differ from those of the cluster. See the log for details."
)

// withClusterLabels returns a copy of c with the external labels that are in effect in the cluster,
// because Alertmanagers and remote-write endpoints must see the cluster as a single server.
func (r *Reloader) withClusterLabels(c *Config) *Config {
	file := *c.File
	file.GlobalConfig.ExternalLabels = r.clusterLabels(c.Labels)
	out := *c
	out.File = &file
	return &out
}

// reportLabels warns if the external labels in this node's file are not those in effect.
func (r *Reloader) reportLabels(own, effective labels.Labels) {
	if labels.Equal(own, effective) {
		r.notifications.DeleteNotification(labelsDifferNotification)
		return
	}
	r.notifications.AddNotification(labelsDifferNotification)
	all := labels.NewBuilder(own)
	effective.Range(func(l labels.Label) { all.Set(l.Name, l.Value) })
	all.Labels().Range(func(l labels.Label) {
		if own.Get(l.Name) != effective.Get(l.Name) {
			r.logger.Warn("An external label differs between the configuration files of the nodes, but the cluster uses a single value. "+
				"Set the same value on all nodes, or remove the label from all", "label", l.Name, "in_file", own.Get(l.Name), "in_effect", effective.Get(l.Name))
		}
	})
}

// SyncExternalLabels applies the configuration again if the cluster's external labels have changed.
// A new leader calls it before any leader task, so that it starts with the same labels as its
// predecessor.
func (r *Reloader) SyncExternalLabels() {
	r.mu.Lock()
	defer r.mu.Unlock()
	c := r.current.Load()
	if r.steps == nil || labels.Equal(r.clusterLabels(c.Labels), c.File.GlobalConfig.ExternalLabels) {
		return
	}
	r.logger.Info("The external labels of the cluster have changed; applying the configuration again")
	// A failure is not undone, because the previous labels are no longer the cluster's.
	c = r.withClusterLabels(c)
	if err := r.reapplyLocked(c, len(r.steps)); err != nil {
		_ = r.failLocked(fmt.Errorf("apply the external labels of the cluster: %w", err))
	}
	r.publish(c)
}

// publishSettings waits until the leader has counted this node's new values for the cluster-wide
// settings. It is not an error if a value has no majority yet, or if there is no quorum, because the
// next leader counts the values by itself.
func (r *Reloader) publishSettings() error {
	const postponed = "Reloaded the configuration without a quorum; the cluster-wide settings do not change until it is restored"
	if r.isIsland() {
		r.logger.Warn(postponed)
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), settingsTimeout)
	defer cancel()
	if err := r.applySettings(ctx); err != nil {
		if r.isIsland() || !r.hasQuorum() {
			r.logger.Warn(postponed, "err", err)
			return nil
		}
		err = fmt.Errorf("this node has the new configuration, but the cluster-wide settings (out-of-order window, exemplars, retention, external labels) "+
			"are not in effect yet. They take effect once there is a leader and a majority of the voters has them: %w", err)
		r.logger.Warn("Error applying the cluster-wide settings of the config", "err", err)
		return err
	}
	r.SyncExternalLabels()
	return nil
}

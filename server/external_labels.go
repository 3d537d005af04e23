// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package server

import (
	"context"
	"fmt"
	"time"

	"github.com/prometheus/prometheus/model/labels"
)

const (
	// labelsEvery is how often a node looks whether other external labels are in force.
	labelsEvery = time.Second
	// shareTimeout bounds the wait for the leader after a reload. An election takes less.
	shareTimeout = 10 * time.Second
)

// withLabels returns the configuration with the external labels that are in force in the cluster, which is one server to
// Alertmanagers and remote stores. It warns when the file has others.
func (r *reloader) withLabels(c *configuration) *configuration {
	ls := r.inForce(c.labels)
	if labels.Equal(ls, c.labels) {
		r.notices.DeleteNotification(labelsDifferNotification)
	} else {
		r.notices.AddNotification(labelsDifferNotification)
		r.warnLabels(c.labels, ls)
	}
	file := *c.file
	file.GlobalConfig.ExternalLabels = ls
	out := *c
	out.file = &file
	return &out
}

func (r *reloader) warnLabels(own, inForce labels.Labels) {
	all := labels.NewBuilder(own)
	inForce.Range(func(l labels.Label) { all.Set(l.Name, l.Value) })
	all.Labels().Range(func(l labels.Label) {
		if own.Get(l.Name) != inForce.Get(l.Name) {
			r.logger.Warn("An external label differs between the configuration files of the nodes. The cluster is one server and keeps one value. "+
				"Give the label the same value on all nodes, or remove it on all", "label", l.Name, "in_file", own.Get(l.Name), "in_force", inForce.Get(l.Name))
		}
	})
}

// syncExternalLabels applies the configuration again when other external labels have come into force. A leader does it first: it must not begin with others than the
// one before it.
func (r *reloader) syncExternalLabels() {
	r.mu.Lock()
	defer r.mu.Unlock()
	c := r.current.Load()
	if !r.begun || labels.Equal(r.inForce(c.labels), c.file.GlobalConfig.ExternalLabels) {
		return
	}
	r.logger.Info("Other external labels are in force in the cluster")
	if err := r.applyLocked(c); err != nil {
		r.logger.Error("Error applying the external labels of the cluster", "err", err)
	}
}

// shareSettings waits until the leader has counted this node's new values for the cluster-wide
// settings. A value that has no majority yet is not an error.
func (r *reloader) shareSettings() error {
	ctx, cancel := context.WithTimeout(context.Background(), shareTimeout)
	defer cancel()
	if err := r.share(ctx); err != nil {
		err = fmt.Errorf("this node has the new configuration, but the settings that all nodes share (out-of-order window, exemplars, retention, external labels) "+
			"are not in force yet. They take effect once there is a leader and a majority of the voters has them: %w", err)
		r.logger.Error("Error sharing the settings of the config", "err", err)
		return err
	}
	r.syncExternalLabels()
	return nil
}

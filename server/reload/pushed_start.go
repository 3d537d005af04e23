// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package reload

import (
	"fmt"

	"github.com/deucaliondb/deucalion/cluster/config"
)

// ApplyInitial applies the configuration of a starting node. A node whose bundle fails starts without
// one, because a push can only repair a node that runs.
func (p *Pushed) ApplyInitial() error {
	r, loadErr := p.reloader, p.loadErr
	err := r.applyInitial()
	switch {
	case p.UsesFiles() && err == nil:
		return p.dir.Retire(r.loader.file.Path)
	case p.UsesFiles():
		return err
	case err != nil && !r.Config().Absent:
		none, noneErr := r.loader.loadAbsent()
		if noneErr != nil {
			return noneErr
		}
		r.current.Store(none)
		loadErr, err = err, r.applyInitial()
	}
	if err == nil && loadErr != nil {
		_ = p.record(r.fail(fmt.Errorf("started without the pushed configuration; correct the cause or push another one: %w", loadErr)))
	}
	return err
}

// loadInitial loads the configuration with which a node starts. If a bundle cannot be loaded, it
// returns the absent configuration, and the cause as bundleErr.
func (l configLoader) loadInitial(dataDir string) (c *Config, bundleErr, err error) {
	if l.pushed != "" {
		if c, bundleErr = l.load(); bundleErr != nil {
			c, err = l.loadAbsent()
		}
		return c, bundleErr, err
	}
	// A lost flag must not replace the cluster's jobs and retention with those of a forgotten file.
	dir := config.DirIn(dataDir)
	if err := dir.CheckReplacement(l.file.Path); err != nil {
		return nil, nil, fmt.Errorf("this node last ran version %d of the pushed configuration, and its own files differ: %w. "+
			"Start it with --config.source=cluster, or copy the files from %s/ to the place of --config.file, or delete %s to start with other files",
			dir.Version(), err, dir.Current(), dir)
	}
	c, err = l.load()
	return c, nil, err
}

// loadAbsent returns the configuration of a node without a bundle.
func (l configLoader) loadAbsent() (*Config, error) {
	l.file.Path = ""
	return l.load()
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package provision

import (
	"context"
	"slices"

	"github.com/deucaliondb/deucalion/cluster/config/nodefiles"
)

// impliedGenerations returns the generation of a node's files that come from 0.7.0, and so have no
// manifest. It returns none for a new machine.
func (i installation) impliedGenerations() []nodefiles.Generation {
	if !i.isConfiguredNode() {
		return nil
	}
	return []nodefiles.Generation{ImpliedGeneration(i.checksums)}
}

// isFromInitWithoutManifest reports whether the files are those of a directory of 0.7.0, which the
// operator has copied to the machine.
func (i installation) isFromInitWithoutManifest(known []nodefiles.Generation) bool {
	isKnown := func(g nodefiles.Generation) bool { return slices.Contains(known, g) }
	return i.manifest.Generation == "" && (i.isGenerated || slices.ContainsFunc(i.impliedGenerations(), isKnown))
}

// detectBalancer returns the change for nginx instead of c, which is for HAProxy, if only nginx is set
// up. The directories of 0.7.0 do not say which program the operator has chosen.
func (r *run) detectBalancer(ctx context.Context, c change, hosts []string) (change, error) {
	if c.have.checksums["listen.pem"] != "" {
		return c, nil
	}
	nginx, err := inspect(ctx, r.Run, c.machine, Nginx, hosts...)
	if nginx.checksums["conf.d/deucalion.conf"] != "" {
		c.program, c.have = Nginx, nginx
	}
	return c, err
}

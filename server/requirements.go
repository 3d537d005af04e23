// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package server

import (
	"context"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/requirement"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/internal/timeutil"
	"github.com/deucaliondb/deucalion/server/reload"
)

// registerGuard compares the receivers and protections of this node with those of the cluster. It
// must be called before n starts.
func (s *Server) registerGuard(n *cluster.Node, state *fsm.FSM) (err error) {
	flags := s.cfg.Web.offer()
	s.guard, err = requirement.Register(requirement.Config{
		Dir: s.cfg.DataDir, Node: n, State: state, Logger: s.logger,
		Offer: func() requirement.Offer {
			file := s.web.Offer()
			return requirement.Offer{On: flags.On | file.On, Off: flags.Off | file.Off}
		},
	})
	return err
}

// offer returns the features that depend on flags, and not on the web configuration file.
func (c *WebConfig) offer() (o requirement.Offer) {
	if c.API.Write.EnableRemoteWrite {
		o.On |= requirement.RemoteWrite
	}
	if c.API.Write.EnableOTLP {
		o.On |= requirement.OTLP
	}
	if c.RolesFile != "" {
		o.On |= requirement.Roles
	}
	o.Off = c.Chosen &^ o.On
	return o
}

// followFile keeps the offer of a node that gets no requests current, until ctx is done.
func (w *webServer) followFile(ctx context.Context) {
	for ctx.Err() == nil {
		w.Refresh()
		timeutil.Sleep(ctx, timeutil.Until(reload.FilePollInterval))
	}
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rolling

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strings"

	"github.com/deucaliondb/deucalion/history/client"
	"github.com/deucaliondb/deucalion/internal/coordination/restart"
)

// A node of 0.6.0 or earlier has only /-/quit, which no other node passes on. So --url must have the
// node's own address. The command does not derive one, because it sends credentials only to --url.

const (
	// ownerProbes is the number of requests that one node must serve in a row for an address to count
	// as its own, and not as that of a load balancer.
	ownerProbes = 6
	// unknownRun stands for every run of a legacy node without an address in --url. That is enough to
	// see that a node has returned from a rollback.
	unknownRun = "unknown"
)

// owner returns the ID of the only node that responds at a, or "" if several do.
func (c *Client) owner(ctx context.Context, a Address) (id string, _ error) {
	for range ownerProbes {
		s, err := c.status(ctx, a)
		if err != nil || id != "" && s.from != id {
			return "", err
		}
		id = s.from
	}
	return id, nil
}

// ownAddress returns the address in --url at which only node id responds.
func (c *Client) ownAddress(ctx context.Context, id string) (_ Address, found bool) {
	for i, a := range c.addresses {
		if c.owners[i] == id {
			return a, true
		}
	}
	for i, a := range c.addresses {
		if _, known := c.owners[i]; known {
			continue
		}
		owner, err := c.owner(ctx, a)
		if err == nil {
			c.owners[i] = owner
		}
		if owner == id {
			return a, true
		}
	}
	return Address{}, false
}

// legacyRun returns the start time of node id as its run, or "" if the node does not serve requests.
func (c *Client) legacyRun(ctx context.Context, id string) string {
	a, found := c.ownAddress(ctx, id)
	if !found {
		return unknownRun
	}
	type runtimeInfo struct {
		StartTime string `json:"startTime"`
	}
	resp, err := get[runtimeInfo](ctx, a, "api/v1/status/runtimeinfo")
	if err != nil {
		return ""
	}
	return resp.Data.StartTime
}

// checkLegacy returns an error unless n can be told to exit.
func (c *Client) checkLegacy(ctx context.Context, n Node, nodes []Node) error {
	a, found := c.ownAddress(ctx, n.ID)
	if !found {
		var example []string
		first := c.addresses[0].URL
		for _, other := range nodes {
			example = append(example, first.Scheme+"://"+net.JoinHostPort(other.ID, cmp.Or(first.Port(), "9090"))+first.Path)
		}
		return fmt.Errorf("node %s runs version %s, which can only be restarted through its own address, and no address in --url leads to it alone; "+
			"list the addresses of all nodes, such as --url=%s", n.ID, n.Version, strings.Join(example, ","))
	}
	flags, err := get[map[string]string](ctx, a, "api/v1/status/flags")
	if err == nil && (*flags.Data)["web.enable-lifecycle"] != "true" {
		return fmt.Errorf("node %s runs version %s without --web.enable-lifecycle, so it cannot be restarted from here; "+
			`restart the nodes one at a time on their machines, such as with "sudo systemctl restart deucalion"`, n.ID, n.Version)
	}
	return nil
}

// quit tells a legacy node to exit. The request names no run, so it is never repeated once it may
// have arrived.
func (c *Client) quit(ctx context.Context, n Node) error {
	a, found := c.ownAddress(ctx, n.ID)
	if !found || n.Run == unknownRun {
		return lastingError{cmp.Or(c.checkLegacy(ctx, n, []Node{n}), fmt.Errorf("node %s does not respond at its address", n.ID))}
	}
	// The address may have been a load balancer with a single ready node.
	owner, err := c.owner(ctx, a)
	if err != nil {
		return err
	}
	if owner != n.ID {
		return permanentError{fmt.Errorf("%s no longer leads to node %s alone; list only the addresses of the nodes in --url", a.URL, n.ID)}
	}
	// The node does not check, so check once more, as late as possible.
	s, err := c.status(ctx, a)
	if err == nil {
		err = restart.Check(n.ID, s.members())
	}
	if err != nil {
		return err
	}
	err = a.call(ctx, http.MethodPost, "-/quit", nil)
	if errors.As(err, new(*client.StatusError)) {
		return permanentError{err}
	}
	if network, ok := errors.AsType[*net.OpError](err); ok && network.Op == "dial" {
		return err
	}
	return nil
}

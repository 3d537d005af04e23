// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rolling

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/deucaliondb/deucalion/cluster/maintenance"
	"github.com/deucaliondb/deucalion/history/client"
	"github.com/deucaliondb/deucalion/internal/progress"
)

const (
	// requestTimeout exceeds the time for which a node waits for its peers.
	requestTimeout = 12 * time.Second
	// startProbeTimeout is short, because the machine of an unreachable node may be off.
	startProbeTimeout = time.Second
)

// Client implements Cluster with the HTTP API. Not safe for concurrent use.
type Client struct {
	addresses []*client.Server
	current   int // The index of the address that is asked first.
	clusterID string
	// seenAt maps an address to the node that last responded there.
	seenAt map[string]string
}

// NewClient returns a client for the cluster at the given addresses, each of which is
// a node or a load balancer. There must be at least one.
func NewClient(addresses []*client.Server) *Client {
	return &Client{addresses: addresses, seenAt: map[string]string{}}
}

// status is the response of /api/v1/cluster.
type status struct {
	Leader    string   `json:"leader"`
	ClusterID string   `json:"cluster_id"`
	Members   []member `json:"nodes"`

	from string // The ID of the responding node.
}

// member is one node in the status.
type member struct {
	maintenance.RestartMember
	CatchUp struct {
		Step progress.Status `json:"step"`
	} `json:"catch_up"`
}

// otherClusterError means that an address belongs to another cluster than the first that responded.
type otherClusterError struct{ error }

func (c *Client) status(ctx context.Context, a *client.Server) (s status, _ error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	resp, err := client.ReadResponse[status](client.Do(ctx, a.Local(), http.MethodGet, "api/v1/cluster", nil, nil))
	if err != nil {
		return s, a.Explain(err)
	}
	s = *resp.Data
	s.from = resp.Header.Get("X-Deucalion-Node")
	c.seenAt[a.URL.String()] = s.from
	if c.clusterID == "" {
		c.clusterID = s.ClusterID
	}
	switch s.ClusterID {
	case "":
		return s, fmt.Errorf("node %s at %s has not joined a cluster yet", s.from, a.URL)
	case c.clusterID:
		return s, nil
	}
	return s, otherClusterError{fmt.Errorf("node %s at %s belongs to cluster %s instead of %s", s.from, a.URL, s.ClusterID, c.clusterID)}
}

// bestStatus returns the status from a node that knows a leader, or else from any node.
func (c *Client) bestStatus(ctx context.Context) (best status, _ error) {
	var errs []error
	for range c.addresses {
		s, err := c.status(ctx, c.addresses[c.current])
		if err == nil && s.Leader != "" {
			return s, nil
		}
		if err == nil {
			best = s
		}
		errs = append(errs, err)
		c.current = (c.current + 1) % len(c.addresses)
	}
	if best.ClusterID == "" {
		return best, errors.Join(errs...)
	}
	return best, nil
}

// Nodes implements Cluster.
func (c *Client) Nodes(ctx context.Context) (nodes []Node, _ error) {
	s, err := c.bestStatus(ctx)
	if err != nil {
		return nil, err
	}
	for _, m := range s.Members {
		n := Node{RestartMember: m.RestartMember, Work: m.CatchUp.Step}
		switch {
		case !m.Reachable():
			n.Work = c.startOf(ctx, m.ID)
		case m.State != nil:
			n.Run = m.State.Run
		}
		nodes = append(nodes, n)
	}
	return nodes, nil
}

// startOf returns the progress of the start of node id, if it has been seen at one of the addresses. A
// node that is loading its data is not reachable for its peers yet.
func (c *Client) startOf(ctx context.Context, id string) progress.Status {
	ctx, cancel := context.WithTimeout(ctx, startProbeTimeout)
	defer cancel()
	for _, a := range c.addresses {
		if c.seenAt[a.URL.String()] != id {
			continue
		}
		_, err := client.CheckReady(ctx, a.Local())
		start := client.StartProgress(err)
		if start != nil {
			return *start
		}
	}
	return progress.Status{}
}

// CheckAccess implements Cluster.
func (c *Client) CheckAccess(ctx context.Context, nodes []Node) error {
	for _, a := range c.addresses {
		if _, err := c.status(ctx, a); errors.As(err, new(otherClusterError)) {
			return fmt.Errorf("the addresses in --url must belong to one cluster: %w", err)
		}
	}
	i := slices.IndexFunc(nodes, func(n Node) bool { return n.State != nil })
	if i < 0 {
		return nil
	}
	// A request for a run that does not exist has no effect, but needs the role and the admin API.
	err := c.Restart(ctx, Node{RestartMember: nodes[i].RestartMember, Run: "none"})
	if errors.As(err, new(permanentError)) {
		return err
	}
	return nil
}

// Restart implements Cluster. Any node can pass the request on.
func (c *Client) Restart(ctx context.Context, n Node) error {
	var failure error
	for i := range c.addresses {
		a := c.addresses[(c.current+i)%len(c.addresses)]
		err := requestRestart(ctx, a, n)
		response, responded := errors.AsType[*client.StatusError](err)
		switch {
		case err == nil:
			return nil
		case !responded:
			failure = err
		case response.Code == http.StatusConflict:
			return errors.New(response.Message)
		case response.Code == http.StatusNotFound: // The node is starting, or does not know the member yet.
			failure = lastingError{err}
		case response.Code < http.StatusInternalServerError && response.Code != http.StatusTooManyRequests,
			strings.Contains(response.Message, client.ErrAdminDisabled.Error()):
			return permanentError{err}
		default:
			failure = err
		}
	}
	return failure
}

func requestRestart(ctx context.Context, a *client.Server, n Node) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	node := a.Local().WithQuery(url.Values{"id": {n.ID}, "run": {n.Run}})
	resp, err := client.Do(ctx, node, http.MethodPost, "api/v1/admin/cluster/restart_node", nil, nil)
	return a.Explain(client.Discard(resp, err))
}

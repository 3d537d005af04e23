// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remotestore

import (
	"context"
	"io"
	"net/http"
	"slices"
	"time"

	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/internal/attribute"
	"github.com/deucaliondb/deucalion/internal/health"
)

// Cluster is the part of *cluster.Node through which a Shipper works with those of the other nodes.
// The methods are documented there.
type Cluster interface {
	ID() string
	Servers() []string
	Voters() []string
	Reports() map[string]peers.Report
	PublishAttribute(name string, value func() any)
	AddHealthCheck(health.Reason, health.Check)
	HandlePeers(pattern string, h http.Handler)
	AskPeer(ctx context.Context, id, method, uri string, header http.Header, body io.Reader) (*http.Response, error)
}

// endpointInfo describes one of a node's endpoints to its peers. It holds hashes, because URLs may
// contain secrets.
type endpointInfo struct {
	ID         string        `json:"id"`       // See endpoint.id.
	Position   string        `json:"position"` // Hash of endpoint.key.
	Timeout    time.Duration `json:"timeout_ns"`
	Relabeling string        `json:"relabeling,omitempty"` // See endpoint.relabeling.
}

// endpointsAttribute lists the endpoints of a node. It is not reported until the node has loaded
// its configuration, nor by versions that cannot relay.
var endpointsAttribute = attribute.NewKey[[]endpointInfo]("remote_write")

// joinCluster connects s to the other nodes.
func (s *Shipper) joinCluster(c Cluster) {
	endpointsAttribute.Publish(c, s.ownEndpoints)
	c.HandlePeers(relayPath, http.HandlerFunc(s.serveRelay))
	c.AddHealthCheck(health.CannotRemoteWrite, s.checkRoutes)
	c.AddHealthCheck(health.RemoteWriteDiffers, func() health.Result {
		result := s.checkEndpoints()
		for _, e := range s.ownEndpoints() {
			result.Version += e.ID + e.Relabeling
		}
		return result
	})
}

// ownEndpoints returns the value of endpointsAttribute.
func (s *Shipper) ownEndpoints() []endpointInfo {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.published
}

func describe(endpoints []*endpoint) []endpointInfo {
	infos := []endpointInfo{} // Not nil, so that having no endpoints is reported too.
	for _, e := range endpoints {
		infos = append(infos, endpointInfo{
			ID: e.id, Position: shortHash(e.key), Timeout: time.Duration(e.config.RemoteTimeout), Relabeling: e.relabeling,
		})
	}
	return infos
}

func findEndpoint(infos []endpointInfo, id string) (_ endpointInfo, ok bool) {
	if i := slices.IndexFunc(infos, func(e endpointInfo) bool { return e.ID == id }); i >= 0 {
		return infos[i], true
	}
	return endpointInfo{}, false
}

// census holds the endpoints of the voters whose configuration is known.
type census struct {
	known    [][]endpointInfo
	majority int
}

func (s *Shipper) takeCensus() census {
	own, cl := s.ownEndpoints(), s.opts.Cluster
	if cl == nil {
		return census{known: [][]endpointInfo{own}, majority: 1}
	}
	voters, reports := cl.Voters(), cl.Reports()
	c := census{majority: peers.Majority(len(voters))}
	for _, id := range voters {
		infos := own
		if id != cl.ID() {
			infos = attribute.Lookup(endpointsAttribute, reports, id).Value
		}
		if infos != nil {
			c.known = append(c.known, infos)
		}
	}
	return c
}

// count returns the number of voters that are known to have a matching endpoint.
func (c census) count(match func(endpointInfo) bool) (n int) {
	for _, infos := range c.known {
		if slices.ContainsFunc(infos, match) {
			n++
		}
	}
	return n
}

// majorityHas reports whether a majority of the voters has the endpoint with the given ID.
func (c census) majorityHas(id string) bool {
	return c.count(func(e endpointInfo) bool { return e.ID == id }) >= c.majority
}

// unused reports whether a majority of the voters is known not to use a position.
func (c census) unused(key string) bool {
	hash := shortHash(key)
	return len(c.known)-c.count(func(e endpointInfo) bool { return e.Position == hash }) >= c.majority
}

// resumeIndex returns the recorded position of e. If the URLs of the nodes differ in a secret, each
// node records it under its own key, and the highest one counts.
func (c census) resumeIndex(e *endpoint, positions map[string]uint64) (index uint64, known bool) {
	for key, at := range positions {
		hash := shortHash(key)
		if key == e.key || c.count(func(o endpointInfo) bool { return o.ID == e.id && o.Position == hash }) > 0 {
			index, known = max(index, at), true
		}
	}
	return index, known
}

// checkRoutes is the health check for endpoints that only other nodes can send to. Only the leader
// sends, so the result is unknown on other nodes.
func (s *Shipper) checkRoutes() (result health.Result) {
	for _, e := range s.currentEndpoints() {
		switch st, sending := s.routerStatus(e.key); {
		case !sending:
		case st.relay == "":
			result = health.OK()
		case st.status == 0:
			return health.Degradedf("requests of this node to the remote-write endpoint %s get no response, so node %s relays them; "+
				"check this node's network and credential files", e.name, st.relay)
		default:
			return health.Degradedf("requests of this node to the remote-write endpoint %s get HTTP status %d, so node %s relays them; "+
				"check this node's credentials", e.name, st.status, st.relay)
		}
	}
	return result
}

// checkEndpoints is the health check for endpoints that a majority has and this node lacks or
// relabels differently. They receive nothing, or the wrong series, while this node is the leader.
func (s *Shipper) checkEndpoints() health.Result {
	for _, e := range s.currentEndpoints() {
		if s.relabelingOutvoted(e) {
			return health.Degradedf("its write_relabel_configs for the remote-write endpoint %s differ from those of the majority; "+
				"check this node's configuration file and reload it", e.name)
		}
	}
	c, own := s.takeCensus(), s.ownEndpoints()
	if own == nil || len(c.known) < c.majority {
		return health.Result{}
	}
	for _, e := range s.currentEndpoints() {
		if st, sending := s.routerStatus(e.key); sending {
			e.failing.Store(st.failing)
		}
		// A working endpoint that the majority lacks is taken for the replacement of the missing
		// one. Otherwise a rolling change of a URL would move the leadership at every step.
		if !c.majorityHas(e.id) && !e.failing.Load() {
			return health.OK()
		}
	}
	for _, theirs := range slices.Concat(c.known...) {
		if _, ok := findEndpoint(own, theirs.ID); !ok && c.majorityHas(theirs.ID) {
			return health.Degradedf("a majority of the voters has a remote_write endpoint that this node lacks; " +
				"check this node's configuration file and whether its last reload failed")
		}
	}
	return health.OK()
}

// routerStatus returns the status of an endpoint's router, and whether the endpoint has one.
func (s *Shipper) routerStatus(key string) (_ routerStatus, sending bool) {
	if r, ok := s.routers.Load(key); ok {
		return r.(*router).status(), true
	}
	return routerStatus{}, false
}

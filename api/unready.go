// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api

import (
	"cmp"
	"context"
	"net/http"

	"github.com/prometheus/prometheus/model/exemplar"
	"github.com/prometheus/prometheus/model/labels"
	v1 "github.com/prometheus/prometheus/web/api/v1"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/deucaliondb/deucalion/cluster"
)

// localReadsNotice is a line of /-/ready. Load balancers match "serves local reads", so that they
// can fall back to this node before it enters island mode (see deploy/compose/haproxy.cfg).
const localReadsNotice = "This node has no quorum, and serves local reads."

// closeWhileUnready makes the clients of a node that is not ready reconnect, because a Kubernetes
// Service, a TCP load balancer and DNS move only new connections to another node. On HTTP/2, and
// thus for gRPC, the server turns "Connection: close" into a GOAWAY frame.
//
// An island keeps its clients, because there may be no better node. Those that it cannot answer get
// status 503, after which package web closes the connection.
func (a *API) closeWhileUnready(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if readiness(a.cluster) == nil {
			next.ServeHTTP(w, r)
			return
		}
		if a.cfg.Status.Island() == "" {
			w.Header().Set("Connection", "close")
		}
		next.ServeHTTP(w, r.WithContext(cluster.FailFast(r.Context())))
	})
}

// closeIfUnavailable ends the connection of a gRPC call that another node may be able to serve. The
// HTTP status of such a call is 200, so package web cannot tell.
func closeIfUnavailable(ctx context.Context, err error) {
	if status.Code(err) == codes.Unavailable {
		_ = grpc.SetHeader(ctx, metadata.Pairs("connection", "close")) // It fails once a stream has begun.
	}
}

// warningCodec adds a warning to the responses that contain stored data. Unlike a warning from the
// storage, it also reaches the results of the cache.
type warningCodec struct {
	v1.Codec
	warning func() string
	// islandNotice is for exemplars, which do not pass through the island's storage.
	islandNotice func() string
}

func (c warningCodec) Encode(resp *v1.Response) ([]byte, error) {
	var warning string
	switch resp.Data.(type) {
	case *v1.QueryData, []string, []labels.Labels:
		warning = c.warning()
	case []exemplar.QueryResult:
		warning = cmp.Or(c.islandNotice(), c.warning())
	}
	if warning != "" {
		resp.Warnings = append(resp.Warnings, warning)
	}
	return c.Codec.Encode(resp)
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package thanos

// This file serves the Thanos Rules, Targets, Metadata and Exemplars APIs.
//
// Like a Thanos sidecar, it translates each call to a request to /api/v1. The calls therefore share
// that API's limits, its redaction of secrets, and its view of the whole cluster. No entry names the
// node that served it, so Thanos Query deduplicates the responses of several nodes.

import (
	"net/http"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/prompb"
	"google.golang.org/grpc"

	"github.com/deucaliondb/deucalion/api/sidecarpb"
)

// batchSize is the number of targets or metric families in a message. Each message costs a flush.
const batchSize = 100

type server struct {
	sidecarpb.UnimplementedRulesServer
	sidecarpb.UnimplementedTargetsServer
	sidecarpb.UnimplementedMetadataServer
	sidecarpb.UnimplementedExemplarsServer
	api            http.Handler
	externalLabels func() labels.Labels
}

// RegisterSidecar adds the four services to r. The requests to api have the context of the gRPC
// call. api runs on its own goroutine, and must not panic except with http.ErrAbortHandler.
func RegisterSidecar(r grpc.ServiceRegistrar, api http.Handler, externalLabels func() labels.Labels) {
	s := &server{api: api, externalLabels: externalLabels}
	sidecarpb.RegisterRulesServer(r, s)
	sidecarpb.RegisterTargetsServer(r, s)
	sidecarpb.RegisterMetadataServer(r, s)
	sidecarpb.RegisterExemplarsServer(r, s)
}

// encodeLabels returns ls as an encoded thanos.LabelSet.
func encodeLabels(ls labels.Labels) []byte {
	set := prompb.Labels{Labels: prompb.FromLabels(ls, make([]prompb.Label, 0, ls.Len()))}
	encoded, _ := set.Marshal() // Encoding strings never fails.
	return encoded
}

// encodeWithExternal is like encodeLabels, but adds the external labels. As in the Store API, they
// replace labels of the same name.
func encodeWithExternal(ls, external labels.Labels) []byte {
	b := labels.NewBuilder(ls)
	external.Range(func(l labels.Label) { b.Set(l.Name, l.Value) })
	return encodeLabels(b.Labels())
}

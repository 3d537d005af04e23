// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api_test

import (
	"context"
	"errors"
	"io"
	"math"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/deucaliondb/deucalion/api"
	"github.com/deucaliondb/deucalion/api/sidecarpb"
)

// finalError returns the error with which a stream ends, which is io.EOF after a success.
func finalError[M any](in grpc.ServerStreamingClient[M], err error) error {
	for err == nil {
		_, err = in.Recv()
	}
	return err
}

// test/deploy/sharding compares the contents of the lists with a real sidecar's.
func TestSidecarAPIsUseTheHTTPHandlers(t *testing.T) {
	i := newInstance(t, func(c *api.Config) {
		c.Site.RoutePrefix = "/prefix"
		c.Ruler = &fakeRuler{err: errors.New("not here")}
	})
	conn, _ := i.dial(t, false)
	ctx := metadata.AppendToOutgoingContext(callContext(t), "accept-encoding", "gzip", "accept", "application/grpc")
	exemplars := func(ctx context.Context, query string) error {
		r := &sidecarpb.ExemplarsRequest{Query: query, Start: math.MinInt64, End: math.MaxInt64}
		return finalError(sidecarpb.NewExemplarsClient(conn).Exemplars(ctx, r))
	}
	require.ErrorIs(t, finalError(sidecarpb.NewTargetsClient(conn).Targets(ctx, &sidecarpb.TargetsRequest{})), io.EOF)
	require.ErrorIs(t, finalError(sidecarpb.NewMetadataClient(conn).MetricMetadata(ctx, &sidecarpb.MetadataRequest{})), io.EOF)
	require.ErrorIs(t, exemplars(ctx, "a"), io.EOF)
	require.ErrorIs(t, exemplars(ctx, "1"), io.EOF)
	require.Equal(t, codes.InvalidArgument, status.Code(exemplars(ctx, "a{")))
	ahead := metadata.AppendToOutgoingContext(ctx, "x-deucalion-min-index", "1000000")
	require.ErrorContains(t, exemplars(ahead, "a"), "wait for index")

	i.Set(state{NoLeader: true})
	err := finalError(sidecarpb.NewRulesClient(conn).Rules(ctx, &sidecarpb.RulesRequest{}))
	require.ErrorIs(t, err, status.Error(codes.Unavailable, "no leader: rules are not being evaluated"))
}

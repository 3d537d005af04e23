// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"strconv"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/timestamp"
	v1 "github.com/prometheus/prometheus/web/api/v1"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/deucaliondb/deucalion/api/adminpb"
	"github.com/deucaliondb/deucalion/api/httpapi"
	"github.com/deucaliondb/deucalion/query/syntax"
)

// grpcCodes maps HTTP status codes to gRPC codes. All other status codes map to codes.Internal.
var grpcCodes = map[int]codes.Code{
	http.StatusBadRequest:         codes.InvalidArgument,
	http.StatusServiceUnavailable: codes.Unavailable,
	http.StatusGatewayTimeout:     codes.DeadlineExceeded,
}

// grpcServer implements the gRPC admin service of Prometheus 2.0 to 2.21. As with the HTTP
// endpoints, a call can be sent to any node and takes effect on all nodes.
type grpcServer struct {
	adminpb.UnimplementedAdminServer
	*API
}

// RegisterGRPC adds the admin service to r.
func (a *API) RegisterGRPC(r grpc.ServiceRegistrar) {
	adminpb.RegisterAdminServer(r, grpcServer{API: a})
}

// run runs call if the admin API is enabled and the node is ready. It sends the Raft index of the
// call's entry in a response header.
func (s grpcServer) run(ctx context.Context, call func(context.Context) (adminResult, error)) (adminResult, error) {
	if !s.cfg.Enable {
		return adminResult{}, status.Error(codes.Unavailable, "Admin APIs are disabled")
	}
	if err := s.cfg.Gate.CheckServing(); err != nil {
		return adminResult{}, status.Error(codes.Unavailable, err.Error())
	}
	res, err := call(ctx)
	if res.index != 0 {
		// SetHeader fails only outside a gRPC call, that is, when called through the HTTP gateway.
		_ = grpc.SetHeader(ctx, metadata.Pairs(httpapi.HeaderIndex, strconv.FormatUint(res.index, 10)))
	}
	if err != nil {
		return adminResult{}, status.Error(cmp.Or(grpcCodes[httpapi.Classify(err).Code], codes.Internal), err.Error())
	}
	return res, nil
}

// TSDBSnapshot creates a snapshot on all nodes. As with the HTTP endpoint, SkipHead has no effect.
func (s grpcServer) TSDBSnapshot(ctx context.Context, _ *adminpb.TSDBSnapshotRequest) (*adminpb.TSDBSnapshotResponse, error) {
	res, err := s.run(ctx, func(ctx context.Context) (adminResult, error) { return s.makeSnapshot(ctx, false) })
	if err != nil {
		return nil, err
	}
	return &adminpb.TSDBSnapshotResponse{Name: res.data.(snapshotData).Name}, nil
}

// TSDBCleanTombstones rewrites the blocks that contain deleted samples, on all nodes.
func (s grpcServer) TSDBCleanTombstones(
	ctx context.Context, _ *adminpb.TSDBCleanTombstonesRequest,
) (*adminpb.TSDBCleanTombstonesResponse, error) {
	_, err := s.run(ctx, s.clean)
	return &adminpb.TSDBCleanTombstonesResponse{}, err
}

// DeleteSeries deletes the samples in the time range of the series that match all matchers.
func (s grpcServer) DeleteSeries(ctx context.Context, r *adminpb.SeriesDeleteRequest) (*adminpb.SeriesDeleteResponse, error) {
	_, err := s.run(ctx, func(ctx context.Context) (adminResult, error) {
		mint, maxt, err := timeRange(r.GetMinTime(), r.GetMaxTime())
		if err != nil {
			return adminResult{}, httpapi.BadData(err)
		}
		selector, err := parseAdminMatchers(r.GetMatchers())
		if err != nil {
			return adminResult{}, httpapi.BadData(err)
		}
		return s.deleteSelected(ctx, [][]*labels.Matcher{selector}, mint, maxt)
	})
	return &adminpb.SeriesDeleteResponse{}, err
}

// timeRange converts a time range to milliseconds. A nil bound leaves that side open.
func timeRange(from, to *timestamppb.Timestamp) (mint, maxt int64, err error) {
	start, end := v1.MinTime, v1.MaxTime
	if from != nil {
		start, err = from.AsTime(), from.CheckValid()
	}
	if to != nil && err == nil {
		end, err = to.AsTime(), to.CheckValid()
	}
	if err == nil && start.After(end) {
		err = errors.New("min time must be before max time")
	}
	return timestamp.FromTime(start), timestamp.FromTime(end), err
}

// parseAdminMatchers converts the matchers of a delete. Like the HTTP endpoint, it rejects a
// selector that matches every series.
func parseAdminMatchers(matchers []*adminpb.LabelMatcher) ([]*labels.Matcher, error) {
	if len(matchers) == 0 {
		return nil, errors.New("no matchers provided")
	}
	var out []*labels.Matcher
	var limits syntax.Matchers
	for _, m := range matchers {
		_, known := adminpb.LabelMatcher_Type_name[int32(m.GetType())]
		if !known {
			return nil, errors.New("unknown matcher type")
		}
		// An empty name is probably a client bug, and could delete more than intended.
		if m.GetName() == "" {
			return nil, errors.New("matcher has no label name")
		}
		typ := labels.MatchType(m.GetType()) // The enum values are equal.
		if err := limits.Add(typ, m.GetValue()); err != nil {
			return nil, err
		}
		matcher, err := labels.NewMatcher(typ, m.GetName(), m.GetValue())
		if err != nil {
			return nil, fmt.Errorf("bad regexp matcher: %w", err)
		}
		out = append(out, matcher)
	}
	if httpapi.SelectsAll(out) {
		return nil, errors.New("at least one matcher must exclude some series")
	}
	return out, nil
}

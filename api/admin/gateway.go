// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package admin

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"time"

	"github.com/prometheus/prometheus/util/httputil"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/deucaliondb/deucalion/api/adminpb"
	"github.com/deucaliondb/deucalion/api/httpapi"
)

const (
	// GatewayPath is the prefix of the GatewayRoutes.
	GatewayPath = "/api/v2/admin/tsdb/"
	// maxGatewayBody limits the request body. The largest valid body is a delete's list of
	// matchers.
	maxGatewayBody = 1 << 20
)

// GatewayRoutes serves the gRPC admin service as JSON over HTTP, as the grpc-gateway of Prometheus
// 2.0 to 2.21 did.
func (a *API) GatewayRoutes(handle func(path string, h http.HandlerFunc)) {
	s := grpcServer{API: a}
	names := map[string]string{"TSDBSnapshot": "snapshot", "TSDBCleanTombstones": "clean_tombstones", "DeleteSeries": "delete_series"}
	for _, m := range adminpb.Admin_ServiceDesc.Methods {
		handle(GatewayPath+names[m.MethodName], s.gateway(m.Handler))
	}
}

func (s grpcServer) gateway(call grpc.MethodHandler) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		httputil.SetCORS(w, s.cfg.CORSOrigin, r)
		w.Header().Set(httpapi.HeaderNode, s.cfg.NodeID)
		body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxGatewayBody))
		if err != nil {
			respondStatus(w, status.Error(codes.InvalidArgument, fmt.Sprintf("read body: %v", err)))
			return
		}
		// The request has been read. Clear the read deadline, which would cancel a long-running
		// call.
		_ = http.NewResponseController(w).SetReadDeadline(time.Time{})
		resp, err := call(s, r.Context(), func(message any) error {
			if err := readGateway(r, bytes.TrimSpace(body), message.(proto.Message)); err != nil {
				return status.Error(codes.InvalidArgument, err.Error())
			}
			return nil
		}, nil)
		if err != nil {
			respondStatus(w, err)
			return
		}
		text, err := protojson.Marshal(resp.(proto.Message))
		if err != nil {
			respondStatus(w, status.Error(codes.Internal, err.Error()))
			return
		}
		// Re-encoding also removes protojson's random whitespace.
		httpapi.WriteJSON(w, http.StatusOK, json.RawMessage(text))
	}
}

// readGateway decodes a gateway request into message. The URL parameter skip_head is validated but
// has no effect.
func readGateway(r *http.Request, body []byte, message proto.Message) error {
	if err := rejectDryRun(r.URL.Query()); err != nil {
		return err
	}
	if len(body) > 0 {
		if err := protojson.Unmarshal(body, message); err != nil {
			return err
		}
	}
	skip := r.URL.Query().Get("skip_head")
	if _, ok := message.(*adminpb.TSDBSnapshotRequest); !ok || skip == "" {
		return nil
	}
	_, err := strconv.ParseBool(skip)
	return err
}

// respondStatus writes a gRPC error in the format of Prometheus's former grpc-gateway.
func respondStatus(w http.ResponseWriter, err error) {
	s := status.Convert(err)
	httpCode := http.StatusInternalServerError
	for code, grpcCode := range grpcCodes {
		if grpcCode == s.Code() {
			httpCode = code
		}
	}
	if httpCode == http.StatusServiceUnavailable {
		w.Header().Set("Retry-After", "1")
	}
	httpapi.WriteJSON(w, httpCode, struct {
		Error string     `json:"error"`
		Code  codes.Code `json:"code"`
	}{s.Message(), s.Code()})
}

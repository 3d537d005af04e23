// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api_test

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	reflectionpb "google.golang.org/grpc/reflection/grpc_reflection_v1"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/deucaliondb/deucalion/api"
	"github.com/deucaliondb/deucalion/api/adminpb"
	"github.com/deucaliondb/deucalion/cluster"
)

// dial serves i on a local port, configured like the real server, and connects a gRPC client.
func (i *instance) dial(t *testing.T, tls bool) (*grpc.ClientConn, *httptest.Server) {
	t.Helper()
	server := httptest.NewUnstartedServer(i.handler)
	creds := insecure.NewCredentials()
	if tls {
		server.EnableHTTP2 = true
		server.StartTLS()
		creds = credentials.NewTLS(server.Client().Transport.(*http.Transport).TLSClientConfig)
	} else {
		server.Config.Protocols = new(http.Protocols)
		server.Config.Protocols.SetHTTP1(true)
		server.Config.Protocols.SetUnencryptedHTTP2(true)
		server.Start()
	}
	t.Cleanup(server.Close)
	conn, err := grpc.NewClient(server.Listener.Addr().String(), grpc.WithTransportCredentials(creds))
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, conn.Close()) })
	return conn, server
}

func eq(name, value string) *adminpb.LabelMatcher {
	return &adminpb.LabelMatcher{Type: adminpb.LabelMatcher_EQ, Name: name, Value: value}
}

func callContext(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	t.Cleanup(cancel)
	return ctx
}

func TestGRPCAdmin(t *testing.T) {
	for _, tls := range []bool{false, true} {
		t.Run(fmt.Sprintf("TLS=%v", tls), func(t *testing.T) {
			i := newInstance(t, nil)
			conn, server := i.dial(t, tls)
			admin, ctx := adminpb.NewAdminClient(conn), callContext(t)
			last := i.write(t, "a", 1, 2, 3)
			i.write(t, "b", 1)
			var header metadata.MD
			at := timestamppb.New(time.Unix(last, 0))
			_, err := admin.DeleteSeries(ctx, &adminpb.SeriesDeleteRequest{
				MinTime: at, MaxTime: at, Matchers: []*adminpb.LabelMatcher{eq("__name__", "a"), {Type: adminpb.LabelMatcher_RE, Name: "job", Value: "j|k"}},
			}, grpc.Header(&header))
			require.NoError(t, err)
			require.Len(t, header.Get("X-Deucalion-Index"), 1)
			require.Equal(t, []string{`{__name__="a", job="j"} 2`, `{__name__="b", job="j"} 1`}, i.series(t, `{job="j"}`))

			_, err = admin.DeleteSeries(ctx, &adminpb.SeriesDeleteRequest{Matchers: []*adminpb.LabelMatcher{{Type: adminpb.LabelMatcher_NEQ, Name: "__name__", Value: "b"}}})
			require.NoError(t, err)
			require.Equal(t, []string{`{__name__="b", job="j"} 1`}, i.series(t, `{job="j"}`))
			_, err = admin.TSDBCleanTombstones(ctx, &adminpb.TSDBCleanTombstonesRequest{})
			require.NoError(t, err)
			snapshot, err := admin.TSDBSnapshot(ctx, &adminpb.TSDBSnapshotRequest{SkipHead: true})
			require.NoError(t, err)
			require.Regexp(t, `^\d{8}T\d{6}Z-[0-9a-f]{16}$`, snapshot.Name)

			// The same port must still serve plain HTTP.
			res, err := server.Client().Get(server.URL + "/-/healthy")
			require.NoError(t, err)
			require.NoError(t, res.Body.Close())
			require.Equal(t, 200, res.StatusCode)
		})
	}
}

func TestGRPCReflection(t *testing.T) {
	i := newInstance(t, nil)
	conn, _ := i.dial(t, false)
	stream, err := reflectionpb.NewServerReflectionClient(conn).ServerReflectionInfo(callContext(t))
	require.NoError(t, err)
	require.NoError(t, stream.Send(&reflectionpb.ServerReflectionRequest{
		MessageRequest: &reflectionpb.ServerReflectionRequest_FileContainingSymbol{FileContainingSymbol: "prometheus.Admin"},
	}))
	resp, err := stream.Recv()
	require.NoError(t, err)
	var methods []string
	for _, text := range resp.GetFileDescriptorResponse().GetFileDescriptorProto() {
		file := &descriptorpb.FileDescriptorProto{}
		require.NoError(t, proto.Unmarshal(text, file))
		for _, s := range file.Service {
			for _, m := range s.Method {
				methods = append(methods, file.GetPackage()+"."+s.GetName()+"/"+m.GetName()+" "+m.GetInputType())
			}
		}
	}
	require.Equal(t, []string{
		"prometheus.Admin/TSDBSnapshot .prometheus.TSDBSnapshotRequest",
		"prometheus.Admin/TSDBCleanTombstones .prometheus.TSDBCleanTombstonesRequest",
		"prometheus.Admin/DeleteSeries .prometheus.SeriesDeleteRequest",
	}, methods)
	require.NoError(t, stream.CloseSend())
}

// adminCase is a failing delete, as both a gRPC message and JSON.
type adminCase struct {
	state   state
	request *adminpb.SeriesDeleteRequest
	json    string
	code    codes.Code
	http    int
	text    string
}

func adminCases() map[string]adminCase {
	ok := &adminpb.SeriesDeleteRequest{Matchers: []*adminpb.LabelMatcher{eq("a", "b")}}
	const okJSON = `{"matchers":[{"type":"EQ","name":"a","value":"b"}]}`
	return map[string]adminCase{
		"no matcher": {state{}, &adminpb.SeriesDeleteRequest{}, `{}`, codes.InvalidArgument, 400, "no matchers provided"},
		"min > max": {
			state{},
			&adminpb.SeriesDeleteRequest{MinTime: timestamppb.New(time.Unix(2, 0)), MaxTime: timestamppb.New(time.Unix(1, 0)), Matchers: ok.Matchers},
			`{"min_time":"1970-01-01T00:00:02Z","max_time":"1970-01-01T00:00:01Z","matchers":[{"name":"a","value":"b"}]}`,
			codes.InvalidArgument, 400, "min time must be before max time",
		},
		"bad regexp": {
			state{},
			&adminpb.SeriesDeleteRequest{Matchers: []*adminpb.LabelMatcher{{Type: adminpb.LabelMatcher_RE, Name: "a", Value: "("}}},
			`{"matchers":[{"type":"RE","name":"a","value":"("}]}`, codes.InvalidArgument, 400, "bad regexp matcher",
		},
		"unknown type": {
			state{},
			&adminpb.SeriesDeleteRequest{Matchers: []*adminpb.LabelMatcher{{Type: 9, Name: "a", Value: "b"}}},
			`{"matchers":[{"type":9,"name":"a","value":"b"}]}`, codes.InvalidArgument, 400, "unknown matcher type",
		},
		"no name": {
			state{},
			&adminpb.SeriesDeleteRequest{Matchers: []*adminpb.LabelMatcher{{}}},
			`{"matchers":[{}]}`, codes.InvalidArgument, 400, "matcher has no label name",
		},
		"all series": {
			state{},
			&adminpb.SeriesDeleteRequest{Matchers: []*adminpb.LabelMatcher{{Type: adminpb.LabelMatcher_RE, Name: "a", Value: ".*"}}},
			`{"matchers":[{"type":"RE","name":"a","value":".*"}]}`, codes.InvalidArgument, 400, "at least one matcher must exclude some series",
		},
		"no quorum":  {state{ProposeErr: cluster.ErrNoLeader}, ok, okJSON, codes.Unavailable, 503, "no leader"},
		"not ready":  {state{ReadyErr: cluster.ErrNotReady}, ok, okJSON, codes.Unavailable, 503, ""},
		"node hangs": {state{AwaitErr: fmt.Errorf("n2: %w", context.DeadlineExceeded)}, ok, okJSON, codes.DeadlineExceeded, 504, "n2"},
		"node fails": {state{AwaitErr: fmt.Errorf("n3: disk full")}, ok, okJSON, codes.Internal, 500, "n3: disk full"},
	}
}

func TestGRPCAdminErrors(t *testing.T) {
	for name, tc := range adminCases() {
		t.Run(name, func(t *testing.T) {
			i := newInstance(t, nil)
			conn, _ := i.dial(t, false)
			i.Set(tc.state)
			_, err := adminpb.NewAdminClient(conn).DeleteSeries(callContext(t), tc.request)
			require.Equal(t, tc.code, status.Code(err), "%v", err)
			require.Contains(t, status.Convert(err).Message(), tc.text)

			a := i.do(http.MethodPost, "/api/v2/admin/tsdb/delete_series", tc.json)
			require.Equal(t, tc.http, a.code, a.text)
			require.Contains(t, a.text, tc.text)
			if tc.text != "" {
				require.EqualValues(t, tc.code, a.json(t)["code"])
			}
		})
	}
}

func TestGRPCAdminIsOffByDefault(t *testing.T) {
	i := newInstance(t, func(c *api.Config) { c.Admin.Enable = false })
	conn, _ := i.dial(t, false)
	admin := adminpb.NewAdminClient(conn)
	_, err1 := admin.TSDBSnapshot(callContext(t), &adminpb.TSDBSnapshotRequest{})
	_, err2 := admin.TSDBCleanTombstones(callContext(t), &adminpb.TSDBCleanTombstonesRequest{})
	_, err3 := admin.DeleteSeries(callContext(t), &adminpb.SeriesDeleteRequest{})
	for _, err := range []error{err1, err2, err3} {
		require.Equal(t, status.New(codes.Unavailable, "Admin APIs are disabled").String(), status.Convert(err).String())
	}
	a := i.do(http.MethodPost, "/api/v2/admin/tsdb/snapshot", "")
	require.Equal(t, 503, a.code)
	require.JSONEq(t, `{"error":"Admin APIs are disabled","code":14}`, a.text)
}

func TestAdminGateway(t *testing.T) {
	i := newInstance(t, nil)
	last := i.write(t, "a", 1, 2, 3)
	i.write(t, "b", 1)
	at := time.Unix(last, 0).UTC().Format(time.RFC3339)
	post := func(name, body string) response { return i.do(http.MethodPost, "/api/v2/admin/tsdb/"+name, body) }
	a := post("delete_series", `{"min_time":"`+at+`","max_time":"`+at+`","matchers":[{"type":"EQ","name":"__name__","value":"a"},{"type":"RE","name":"job","value":"j.*"}]}`)
	require.Equal(t, 200, a.code, a.text)
	require.Equal(t, `{}`, strings.TrimSpace(a.text))
	require.Equal(t, []string{`{__name__="a", job="j"} 2`, `{__name__="b", job="j"} 1`}, i.series(t, `{job="j"}`))
	a = post("snapshot?skip_head=true", "")
	require.Equal(t, 200, a.code, a.text)
	require.Regexp(t, `^\{"name":"\d{8}T\d{6}Z-[0-9a-f]{16}"\}$`, a.text)
	a = post("clean_tombstones", "")
	require.Equal(t, 200, a.code, a.text)
	require.Equal(t, `{}`, a.text)
	require.Equal(t, 400, post("snapshot?skip_head=x", "").code)
	require.Equal(t, 400, post("delete_series", "{").code)
	require.Equal(t, 400, post("delete_series", `{"nonsense":1}`).code)
	require.Equal(t, 405, i.get("/api/v2/admin/tsdb/snapshot").code)
}

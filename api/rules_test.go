// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api_test

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/rules"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/api"
	"github.com/deucaliondb/deucalion/monitor/rules/rulestore"
)

// fakeRuler holds real rules but does not evaluate them.
type fakeRuler struct {
	groups   []*rules.Group
	err      error
	held     map[rulestore.HeldRule]rulestore.Hold
	awaiting int
	sentAt   time.Time
	sendErr  error
	hook     func()        // Optional. Runs when the groups are listed.
	received labels.Labels // The series that MissesReceived looks for.
}

func (r *fakeRuler) MissesReceived(_ context.Context, selector labels.Selector, _ int64) (bool, error) {
	return selector.Matches(r.received), nil
}

func (r *fakeRuler) RuleGroups() []*rules.Group {
	if r.hook != nil {
		r.hook()
	}
	return r.groups
}

func (r *fakeRuler) Evaluation(context.Context) (rulestore.Evaluation, error) { return r, r.err }
func (*fakeRuler) StoredGroups() []rulestore.Status                           { return nil }
func (r *fakeRuler) AwaitingEvaluation() int                                  { return r.awaiting }
func (r *fakeRuler) HeldRules() map[rulestore.HeldRule]rulestore.Hold         { return r.held }
func (r *fakeRuler) AlertingRules() []*rules.AlertingRule                     { return nil }
func (r *fakeRuler) Alertmanagers() []*url.URL                                { return []*url.URL{{Scheme: "http", Host: "am:9093"}} }
func (r *fakeRuler) DroppedAlertmanagers() []*url.URL                         { return nil }
func (*fakeRuler) DiscoveryErrors() []string                                  { return nil }

func (r *fakeRuler) Deliveries() []rulestore.Delivery {
	return []rulestore.Delivery{{URL: r.Alertmanagers()[0], At: r.sentAt, Err: r.sendErr}}
}

// follower is a single node that forwards its peer requests to another instance, its leader.
type follower struct {
	*node
	leader   *instance
	requests []string
	body     func(io.ReadCloser) io.ReadCloser // optionally wraps the response body
}

func (*follower) ID() string { return "follower" }

func (f *follower) AskPeer(ctx context.Context, id, method, uri string, header http.Header, body io.Reader) (*http.Response, error) {
	f.requests = append(f.requests, id+" "+uri)
	resp, err := f.leader.AskPeer(ctx, id, method, uri, header, body)
	if err == nil && f.body != nil {
		resp.Body = f.body(ctxBody{ctx, resp.Body})
	}
	return resp, err
}

// ctxBody is a response body that, like a real one, fails once the request's context is done.
type ctxBody struct {
	ctx context.Context
	io.ReadCloser
}

func (p ctxBody) Read(b []byte) (int, error) {
	if err := p.ctx.Err(); err != nil {
		return 0, err
	}
	return p.ReadCloser.Read(b)
}

func TestRulesOnAnyNode(t *testing.T) {
	file := filepath.Join(t.TempDir(), "r.yml")
	require.NoError(t, os.WriteFile(file, []byte("groups: [{name: g, rules: [{record: a, expr: '1'}, {alert: B, expr: '1'}]}]"), 0o644))
	ruler := &fakeRuler{}
	loaded, errs := rules.NewManager(&rules.ManagerOptions{Logger: slog.New(slog.DiscardHandler)}).LoadGroups(time.Minute, labels.EmptyLabels(), "", nil, false, file)
	require.Empty(t, errs)
	for _, g := range loaded {
		ruler.groups = append(ruler.groups, g)
	}
	leader := newInstance(t, func(c *api.Config) { c.Ruler = ruler })
	peer := &follower{leader: leader}
	asked := &fakeRuler{err: errors.New("not here")}
	other := newInstance(t, func(c *api.Config) {
		peer.node = c.Cluster.Node.(*node)
		c.Cluster, c.Ruler = clusterOf(peer), asked
		c.Site.ExternalURL = &url.URL{Scheme: "http", Host: "h:9090", Path: "/prefix"}
	})
	for _, path := range []string{"/rules", "/rules?type=alert&rule_name[]=B", "/alerts", "/alertmanagers", "/rules?group_limit=x"} {
		own, theirs := leader.get("/api/v1"+path), other.get("/prefix/api/v1"+path, "Origin", "http://o")
		require.Equal(t, own.code, theirs.code, path)
		require.JSONEq(t, own.text, theirs.text, path)
		require.Equal(t, "solo", theirs.header.Get("X-Deucalion-Node"), path)
	}
	require.Equal(t, "solo /api/v1/rules?type=alert&rule_name[]=B", peer.requests[1])
	require.Contains(t, other.get("/prefix/api/v1/rules?type=alert").text, `"name":"B"`)
	require.NotContains(t, other.get("/prefix/api/v1/rules?type=alert").text, `"name":"a"`)
	require.Contains(t, other.get("/prefix/api/v1/alertmanagers").text, "am:9093")

	synctest.Test(t, func(t *testing.T) {
		ruler.err = errors.New("deposed")
		requireUnavailable(t, other.get("/prefix/api/v1/alerts"), "deposed")
		requireUnavailable(t, leader.get("/api/v1/alerts"), "has not started evaluating rules yet")
		other.Set(state{NoLeader: true})
		start := time.Now()
		requireUnavailable(t, other.get("/prefix/api/v1/rules"), "no leader")
		require.InDelta(t, 10, time.Since(start).Seconds(), 0.2)

		// The attempts end when the client leaves.
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		start = time.Now()
		other.handler.ServeHTTP(httptest.NewRecorder(), httptest.NewRequestWithContext(ctx, http.MethodGet, "/prefix/api/v1/rules", nil))
		require.Equal(t, time.Second, time.Since(start))
	})
}

func requireUnavailable(t *testing.T, a response, text string) {
	t.Helper()
	require.Equal(t, 503, a.code, a.text)
	require.Equal(t, "1", a.header.Get("Retry-After"))
	require.Contains(t, a.text, text)
	require.Equal(t, "unavailable", a.json(t)["errorType"])
}

// newFollower returns an instance that forwards rule requests to another one.
func newFollower(t *testing.T, body func(io.ReadCloser) io.ReadCloser) *instance {
	leader := newInstance(t, func(c *api.Config) { c.Ruler = &fakeRuler{} })
	return newInstance(t, func(c *api.Config) {
		c.Cluster = clusterOf(&follower{node: c.Cluster.Node.(*node), leader: leader, body: body})
		c.Ruler = &fakeRuler{err: errors.New("not here")}
	})
}

// A truncated response from the leader must not appear complete to the client.
func TestTruncatedRulesResponse(t *testing.T) {
	i := newFollower(t, func(whole io.ReadCloser) io.ReadCloser {
		// A shorter response is requested again.
		part := io.MultiReader(strings.NewReader(strings.Repeat(" ", 5<<20)), iotest.ErrReader(errors.New("leader died")))
		return struct {
			io.Reader
			io.Closer
		}{part, whole}
	})
	server := httptest.NewServer(i.handler)
	defer server.Close()
	req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, server.URL+"/api/v1/rules", nil)
	require.NoError(t, err)
	// Otherwise decompression would detect the truncation.
	req.Header.Set("Accept-Encoding", "identity")
	resp, err := server.Client().Do(req)
	if err != nil {
		return // The connection was aborted before the headers were sent.
	}
	defer resp.Body.Close()
	_, err = io.ReadAll(resp.Body)
	require.Error(t, err)
}

func TestInterruptedRulesResponseIsRepeated(t *testing.T) {
	attempts := 0
	i := newFollower(t, func(whole io.ReadCloser) io.ReadCloser {
		attempts++
		if attempts > 1 {
			return whole
		}
		return io.NopCloser(io.MultiReader(io.LimitReader(whole, 10), iotest.ErrReader(errors.New("leader died"))))
	})
	synctest.Test(t, func(t *testing.T) {
		require.Equal(t, "success", i.get("/api/v1/rules").json(t)["status"])
	})
}

// frozenLeader is a follower whose leader never responds.
type frozenLeader struct{ follower }

func (*frozenLeader) AskPeer(ctx context.Context, _, _, _ string, _ http.Header, _ io.Reader) (*http.Response, error) {
	<-ctx.Done()
	return nil, ctx.Err()
}

func TestFrozenLeaderIsAbandonedWhenDeposed(t *testing.T) {
	i := newInstance(t, func(c *api.Config) {
		c.Cluster = clusterOf(&frozenLeader{follower{node: c.Cluster.Node.(*node)}})
		c.Ruler = &fakeRuler{err: errors.New("not here")}
	})
	synctest.Test(t, func(t *testing.T) {
		time.AfterFunc(1010*time.Millisecond, func() { i.Set(state{NoLeader: true}) })
		// The request ends during the pause before the next attempt.
		ctx, cancel := context.WithTimeout(t.Context(), 1011*time.Millisecond)
		defer cancel()
		w := httptest.NewRecorder()
		i.handler.ServeHTTP(w, httptest.NewRequestWithContext(ctx, http.MethodGet, "/api/v1/rules", nil))
		require.Contains(t, w.Body.String(), "it is no longer the leader")
	})
}

// slowBody simulates a response body on a slow link.
type slowBody struct{ io.ReadCloser }

func (s slowBody) Read(b []byte) (int, error) {
	time.Sleep(time.Minute)
	return s.ReadCloser.Read(b)
}

// The timeout applies to the wait for the leader's response, not to the transfer of its body.
func TestSlowRulesResponse(t *testing.T) {
	i := newFollower(t, func(b io.ReadCloser) io.ReadCloser { return slowBody{b} })
	synctest.Test(t, func(t *testing.T) {
		var a response
		require.NotPanics(t, func() { a = i.get("/api/v1/rules") })
		require.Equal(t, 200, a.code)
		require.Equal(t, "success", a.json(t)["status"])
	})
}

func TestAlertmanagersShowTheLatestDelivery(t *testing.T) {
	ruler := &fakeRuler{}
	i := newInstance(t, func(c *api.Config) { c.Ruler = ruler })
	require.Contains(t, i.get("/api/v1/alertmanagers").text, `"activeAlertmanagers":[{"url":"http://am:9093"}]`)
	ruler.sentAt, ruler.sendErr = time.Unix(0, 0).UTC(), errors.New("proxy http://u:hush@p refused")
	require.Contains(t, i.get("/api/v1/alertmanagers").text, `"lastSend":"1970-01-01T00:00:00Z","lastError":"proxy http://u:xxxxx@p refused"`)
}

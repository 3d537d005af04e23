// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remotewrite

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"time"

	"github.com/deucaliondb/deucalion/api/web"
	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/internal/timeutil"
	"github.com/deucaliondb/deucalion/storage/querystats"
)

const (
	// headerCaller carries the original caller of a forwarded request, encoded as a URL query.
	headerCaller = "X-Deucalion-Caller"
	// leaderRetryDelay is the pause between two attempts to reach the leader.
	leaderRetryDelay = 50 * time.Millisecond
)

var (
	errNotLeader  = errors.New("the leader has changed")
	errNoResponse = errors.New("no response from the leader")
)

// storeOnLeader is like store, but has the leader commit e. Like any other write, it waits for the
// end of an election. Repeating an attempt is safe, because no delta is added twice.
func (o *otlpHandler) storeOnLeader(w http.ResponseWriter, r *http.Request, e *export) error {
	ctx, cancel := context.WithTimeout(r.Context(), commitTimeout)
	defer cancel()
	r = r.WithContext(ctx)
	decoded := e.reserved
	for {
		err := o.tryLeader(w, r, e)
		if !leaderChanged(err) && !errors.Is(err, errNoResponse) {
			return err
		}
		e.finishDecoding()
		o.limiter.release(e.request, e.reserved-decoded)
		timeutil.Sleep(ctx, leaderRetryDelay)
		if ctx.Err() != nil {
			return err
		}
		if _, err := o.cfg.Proposer.ReadIndex(ctx); err != nil { // Waits for a leader with a quorum.
			return err
		}
	}
}

func leaderChanged(err error) bool {
	return errors.Is(err, errNotLeader) || errors.Is(err, fsm.ErrTermOver)
}

// tryLeader is one attempt of storeOnLeader.
func (o *otlpHandler) tryLeader(w http.ResponseWriter, r *http.Request, e *export) error {
	leader, ok := o.cfg.Leader.Leader()
	if !ok {
		return errNotLeader
	}
	e.leaderOnly = leader == o.cfg.NodeID
	if !e.leaderOnly {
		e.finishDecoding()
		return o.forward(w, r, e, leader)
	}
	if e.done == nil {
		if err := o.beginDecoding(e.request, r); err != nil {
			return err
		}
	}
	return o.store(w, r, e)
}

// forward sends e to the leader, and passes its response on unless it returns an error.
func (o *otlpHandler) forward(w http.ResponseWriter, r *http.Request, e *export, leader string) error {
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	stopWatching := cluster.OnDeposed(o.cfg.Leader, leader, cancel)
	defer stopWatching()
	// Crash-loop protection identifies a request by its body and user agent.
	header := http.Header{"Content-Type": {e.enc.contentType}, "User-Agent": {r.UserAgent()}}
	header.Set(headerCaller, encodeCaller(callerOf(r)))
	// The transport may still read the body after the buffer has returned to the pool.
	body := bytes.Clone(e.compressed.Bytes())
	resp, err := o.cfg.RPC.AskPeer(ctx, leader, http.MethodPost, protocol.OTLPDeltasPath, header, bytes.NewReader(body))
	if err != nil {
		return fmt.Errorf("%w %s: %w", errNoResponse, leader, err)
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(io.LimitReader(resp.Body, int64(o.cfg.MaxBodyBytes)))
	switch {
	case err != nil:
		return fmt.Errorf("%w %s: %w", errNoResponse, leader, err)
	case resp.StatusCode == http.StatusMisdirectedRequest:
		return errNotLeader
	}
	for _, name := range []string{"Content-Type", "Retry-After", headerIndex} {
		if value := resp.Header.Get(name); value != "" {
			w.Header().Set(name, value)
		}
	}
	w.WriteHeader(resp.StatusCode)
	_, _ = w.Write(text)
	return nil
}

// serveForwarded serves protocol.OTLPDeltasPath. The forwarding node has authorized the request,
// and its flags have enabled the conversion, so a leader without those flags does not interrupt the
// series.
func (o *otlpHandler) serveForwarded(w http.ResponseWriter, r *http.Request) {
	o.serve(w, r, func(e *export) error {
		markDeltas(e.metrics, &e.dropped)
		e.leaderOnly = true
		err := o.store(w, r, e)
		if leaderChanged(err) || errors.Is(err, cluster.ErrStopped) {
			w.WriteHeader(http.StatusMisdirectedRequest)
			return nil
		}
		return err
	})
}

func encodeCaller(c querystats.Caller) string {
	return url.Values{"user": {c.User}, "remote_addr": {c.RemoteAddr}, "forwarded_for": {c.ForwardedFor}}.Encode()
}

// callerOf returns the sender of r. It trusts headerCaller only on protocol.OTLPDeltasPath, where
// the request comes from another node.
func callerOf(r *http.Request) querystats.Caller {
	c := web.SenderOf(r)
	if r.URL.Path == protocol.OTLPDeltasPath {
		original, _ := url.ParseQuery(r.Header.Get(headerCaller)) // The fields then stay empty.
		c.User, c.ForwardedFor = original.Get("user"), original.Get("forwarded_for")
		c.RemoteAddr = original.Get("remote_addr")
	}
	return c
}

func (o *otlpHandler) isLeader(id string) bool {
	leader, ok := o.cfg.Leader.Leader()
	return ok && leader == id
}

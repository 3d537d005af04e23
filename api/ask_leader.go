// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/deucaliondb/deucalion/api/fanout"
	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/transport"
	"github.com/deucaliondb/deucalion/internal/timeutil"
)

const (
	// ruleTimeout limits the wait for the node that evaluates rules.
	ruleTimeout = 10 * time.Second
	// leaderRetryDelay is the pause between two attempts to reach that node.
	leaderRetryDelay = 100 * time.Millisecond
	// maxHeldBytes is how much of the leader's response is read before any of it is used. A request
	// can be repeated until then.
	maxHeldBytes = 4 << 20
)

// leaderClient sends requests to the leader, which evaluates the rules.
type leaderClient struct {
	roster     cluster.LeaderWatcher
	leaderless func() error // see replication.Path.Leaderless
	rpc        transport.PeerHTTP
}

// untilAnswered repeats attempt until it succeeds, so that a change of leader only delays a
// request. It returns the error of attempt after ruleTimeout, if ctx is done, or if the cluster has
// been without a leader for longer than an election takes.
func (c leaderClient) untilAnswered(ctx context.Context, attempt func(deadline time.Time) error) error {
	deadline := time.Now().Add(ruleTimeout)
	for {
		err := attempt(deadline)
		if err == nil || time.Until(deadline) <= leaderRetryDelay || c.leaderless() != nil {
			return err
		}
		timeutil.Sleep(ctx, leaderRetryDelay)
		if ctx.Err() != nil {
			return err
		}
	}
}

// ask sends a GET request to the leader. It fails if the leader is unavailable, if the header
// of its response has not arrived by the deadline, or if it stops being the leader before
// maxHeldBytes have arrived, because a frozen node never responds. The caller must close the body.
func (c leaderClient) ask(ctx context.Context, deadline time.Time, leader, uri string, header http.Header) (*http.Response, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	stopWatching := cluster.OnDeposed(c.roster, leader, func() { cancel(errors.New("it is no longer the leader")) })
	silence := time.AfterFunc(time.Until(deadline), func() { cancel(fanout.ErrSilentNode) })
	resp, err := c.rpc.AskPeer(ctx, leader, http.MethodGet, uri, header, nil)
	silence.Stop()
	var held []byte
	if err == nil {
		held, err = readStart(resp)
	}
	stopWatching()
	if err != nil {
		cancel(err) // Keeps an earlier cause.
		return nil, fmt.Errorf("ask leader %s: %w", leader, context.Cause(ctx))
	}
	body := leaderBody{Reader: bytes.NewReader(held), source: resp.Body, cancel: cancel}
	if len(held) == maxHeldBytes {
		body.Reader = io.MultiReader(body.Reader, fanout.WatchBody(resp.Body, silence))
	}
	resp.Body = body
	return resp, nil
}

// readStart reads up to maxHeldBytes of a response. If it fails, it closes the body.
func readStart(resp *http.Response) ([]byte, error) {
	held, err := io.ReadAll(io.LimitReader(resp.Body, maxHeldBytes))
	if err == nil && resp.StatusCode == http.StatusServiceUnavailable {
		// The text only, because the status and the headers of the error belong to this node.
		err = errors.New(fanout.ResponseError(resp.StatusCode, held).Error())
	}
	if err != nil {
		resp.Body.Close()
	}
	return held, err
}

// leaderBody is the body of a response of ask.
type leaderBody struct {
	io.Reader
	source io.Closer
	cancel context.CancelCauseFunc
}

func (b leaderBody) Close() error {
	defer b.cancel(nil)
	return b.source.Close()
}

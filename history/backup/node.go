// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/url"
	"os"

	"github.com/deucaliondb/deucalion/cluster/config"
	"github.com/deucaliondb/deucalion/history/client"
)

// jsonLimit is the size of one request with rule groups or deletes. The server allows much more than
// one of them, but not as much as all of them can take once they are escaped.
var jsonLimit = BatchSize{Count: 1000, Bytes: 1 << 20}

// jsonSize returns the size of an element of a JSON array. A failure is left to the request.
func jsonSize[T any](x T) BatchSize {
	text, _ := json.Marshal(x)
	return BatchSize{Count: 1, Bytes: int64(len(text))}
}

// node is the HTTP API of a cluster. Its requests are retried after transient failures.
type node struct {
	client.Retrier
	api client.Endpoint
}

func newNode(api client.Endpoint, logger *slog.Logger) *node {
	return &node{client.Retrier{Logger: logger}, api}
}

func get[T any](ctx context.Context, n *node, path string, params url.Values) (data *T, err error) {
	err = n.Do(ctx, func() error {
		data, err = client.Get[T](ctx, n.api, path, params)
		return err
	})
	return data, err
}

func (n *node) readHistory(ctx context.Context, params url.Values) (h *client.History, err error) {
	err = n.Do(ctx, func() error {
		h, err = client.ReadHistory(ctx, n.api, params)
		return err
	})
	return h, err
}

// readConfig returns the pushed configuration without its secrets, or nil if there is none.
func (n *node) readConfig(ctx context.Context) (*config.Stored, error) {
	h, err := n.readHistory(ctx, url.Values{"config": {"true"}, "partitions": {"false"}, "start": {"0"}, "end": {"0"}})
	if err != nil || h.Config == nil {
		return nil, err
	}
	public, err := h.Config.WithoutSecrets() // No backup may have them, whatever the node sends.
	return &public, err
}

// readState returns the state of the cluster without its partitions, and with only the long-term
// storage that overlaps p. Its cost thus does not grow with the history.
func (n *node) readState(ctx context.Context, p client.Partition) (*client.History, error) {
	params := url.Values{"partitions": {"false"}, "start": {client.Seconds(p.Start)}, "end": {client.Seconds(p.End)}}
	return n.readHistory(ctx, params)
}

var errWrongCluster = errors.New("all addresses in --url must lead to one cluster")

// errOtherCluster reports that a load balancer or a failover has led to a node of another cluster.
func errOtherCluster(got, want string) error {
	return fmt.Errorf("a node of cluster %s responded instead of cluster %s; %w", got, want, errWrongCluster)
}

// download calls fetch, which writes a block to dir, and removes the remains of failed attempts.
func (n *node) download(ctx context.Context, dir string, fetch func() (bool, error)) (found bool, err error) {
	err = n.Do(ctx, func() error {
		if err = os.RemoveAll(dir); err == nil {
			found, err = fetch()
		}
		return err
	})
	return found, err
}

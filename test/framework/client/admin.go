// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package client

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
)

// errNoName is returned when the response to a snapshot request has no snapshot name.
var errNoName = errors.New("response has no snapshot name")

// Delete deletes samples through the admin API. The parameters are match[], start and end.
func (c *Client) Delete(ctx context.Context, params url.Values) error {
	_, err := c.Post(ctx, "/api/v1/admin/tsdb/delete_series", params)
	return err
}

// Clean runs a tombstone cleanup through the admin API.
func (c *Client) Clean(ctx context.Context) error {
	_, err := c.Post(ctx, "/api/v1/admin/tsdb/clean_tombstones", nil)
	return err
}

// Snapshot takes a TSDB snapshot through the admin API and returns its name.
func (c *Client) Snapshot(ctx context.Context) (string, error) { return c.SnapshotIn(ctx, "") }

// SnapshotIn is like Snapshot, but requests the given chunk encoding. An empty encoding leaves the
// chunks unchanged.
func (c *Client) SnapshotIn(ctx context.Context, encoding string) (string, error) {
	resp, err := c.Post(ctx, "/api/v1/admin/tsdb/snapshot", url.Values{"chunk_encoding": {encoding}})
	if err != nil {
		return "", err
	}
	var response struct {
		Data struct {
			Name string `json:"name"`
		} `json:"data"`
	}
	if err := json.Unmarshal(resp.Body, &response); err != nil {
		return "", fmt.Errorf("snapshot: %w", err)
	}
	if response.Data.Name == "" {
		return "", fmt.Errorf("snapshot: %w: %s", errNoName, resp.Body)
	}
	return response.Data.Name, nil
}

// Digest is the result of a consistency check, in which the nodes compare hashes of their data.
type Digest struct {
	Result    string       `json:"result"` // "equal" if all nodes have the same data.
	Index     uint64       `json:"index"`
	Differing []string     `json:"differing"`
	Nodes     []NodeDigest `json:"nodes"`
}

// NodeDigest is one node's part of a consistency check.
type NodeDigest struct {
	ID     string `json:"id"`
	Result *struct {
		Ranges []struct {
			Samples uint64 `json:"samples"`
			Hash    string `json:"hash"`
		} `json:"ranges"`
	} `json:"result"`
}

// Samples returns the number of samples on the node, or 0 if the node did not respond.
func (n NodeDigest) Samples() (sum uint64) {
	if n.Result == nil {
		return 0
	}
	for _, r := range n.Result.Ranges {
		sum += r.Samples
	}
	return sum
}

// Digest runs a consistency check over all data of a Deucalion cluster.
func (c *Client) Digest(ctx context.Context) (*Digest, error) {
	resp, err := c.Post(ctx, "/api/v1/admin/cluster/digest", nil)
	if err != nil {
		return nil, err
	}
	var response struct {
		Data Digest `json:"data"`
	}
	if err := json.Unmarshal(resp.Body, &response); err != nil {
		return nil, fmt.Errorf("digest: %w", err)
	}
	return &response.Data, nil
}

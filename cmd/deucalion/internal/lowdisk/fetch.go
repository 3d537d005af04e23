// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package lowdisk

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"time"

	"github.com/deucaliondb/deucalion/history/client"
)

const (
	// requestTimeout allows for a failover, and for the time that a node waits for its peers.
	requestTimeout   = time.Minute
	maxResponseBytes = 64 << 20
)

// Fetch returns the advice for the cluster of the node at base. It takes the time from the response,
// because a late clock on the operator's machine would advise too short a retention.
func Fetch(ctx context.Context, base *url.URL) (Advice, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	resp, err := client.Do(ctx, base, http.MethodGet, "api/v1/cluster", nil, nil)
	if err != nil {
		return Advice{}, err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return Advice{}, client.ResponseError(resp)
	}
	var body struct{ Data struct{ Nodes []Node } }
	if err := json.NewDecoder(io.LimitReader(resp.Body, maxResponseBytes)).Decode(&body); err != nil {
		return Advice{}, fmt.Errorf("%s did not respond like a Deucalion node: %w", base, err)
	}
	if len(body.Data.Nodes) == 0 {
		return Advice{}, fmt.Errorf("%s did not respond like a Deucalion node: it lists no nodes", base)
	}
	now, err := http.ParseTime(resp.Header.Get("Date"))
	if err != nil {
		return Advice{}, fmt.Errorf("the response of %s has no valid Date header: %w", base, err)
	}
	return Advise(body.Data.Nodes, now), nil
}

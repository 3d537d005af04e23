// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package lowdisk

import (
	"context"
	"fmt"
	"net/http"
	"time"

	"github.com/deucaliondb/deucalion/history/client"
)

// requestTimeout allows for a failover, and for the time that a node waits for its peers.
const requestTimeout = time.Minute

// Fetch returns the advice for the cluster of the node at base. It takes the time from the response,
// because a late clock on the operator's machine would advise too short a retention.
func Fetch(ctx context.Context, base client.Endpoint) (Advice, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	resp, err := client.ReadResponse[struct{ Nodes []node }](client.Do(ctx, base, http.MethodGet, "api/v1/cluster", nil, nil))
	if client.HasStatus(err, http.StatusOK) {
		return Advice{}, fmt.Errorf("%s did not respond like a Deucalion node: %w", base.URL, err)
	}
	if err != nil {
		return Advice{}, err
	}
	if len(resp.Data.Nodes) == 0 {
		return Advice{}, fmt.Errorf("%s did not respond like a Deucalion node: it lists no nodes", base.URL)
	}
	now, err := http.ParseTime(resp.Header.Get("Date"))
	if err != nil {
		return Advice{}, fmt.Errorf("the response of %s has no valid Date header: %w", base.URL, err)
	}
	return advise(resp.Data.Nodes, now), nil
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api_test

import (
	"context"
	"fmt"
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/api"
	"github.com/deucaliondb/deucalion/api/admin"
	"github.com/deucaliondb/deucalion/history/shipper"
)

// recordingBucket records the adopt requests that it receives.
type recordingBucket struct {
	admin.Bucket
	requests []shipper.AdoptRequest
}

func (b *recordingBucket) Adopt(_ context.Context, r shipper.AdoptRequest) (*shipper.AdoptPlan, error) {
	if r.Plan == "stale" {
		return nil, fmt.Errorf("%w: the plan has changed", shipper.ErrInvalid)
	}
	b.requests = append(b.requests, r)
	return &shipper.AdoptPlan{}, nil
}

// A mistyped parameter must not cause every block to be adopted.
func TestBucketAdoptRejectsBadParameters(t *testing.T) {
	b := &recordingBucket{}
	i := newInstance(t, func(c *api.Config) { c.Admin.Enable, c.Admin.Bucket = true, b })
	for _, query := range []string{
		"dryrun=true", "dry_run=", "dry_run=yes", "dry_run=true&dry_run=false", "block=", "block=nope", "blocks=01ARZ3NDEKTSV4RRFFQ69G5FAV",
		"match=", "match=%7B%7D", "match=cluster%3Deu1", "plan=stale",
	} {
		require.Equal(t, http.StatusBadRequest, i.do(http.MethodPost, "/api/v1/admin/bucket/adopt?"+query, "").code, query)
	}
	require.Empty(t, b.requests)
	require.Equal(t, http.StatusOK, i.do(http.MethodPost, "/api/v1/admin/bucket/adopt?dry_run=true&match=%7Bcluster%3D%22eu1%22%7D", "").code)
	require.True(t, b.requests[0].DryRun)
	require.Equal(t, `cluster="eu1"`, b.requests[0].Match[0].String())
}

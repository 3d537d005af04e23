// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package client

import (
	"context"
	"fmt"
	"time"
)

// Expect evaluates an instant query at the current time, and returns an error unless the result is a
// single sample with the given value.
func (c *Client) Expect(ctx context.Context, expr string, want float64) error {
	res, err := c.Query(ctx, expr, time.Now().UnixMilli())
	if err != nil {
		return fmt.Errorf("%s: %w", expr, err)
	}
	if len(res.Series) != 1 || len(res.Series[0].Points) != 1 || res.Series[0].Points[0].Value != fmt.Sprint(want) {
		return fmt.Errorf("%s is %s, want %v", expr, res, want)
	}
	return nil
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api_test

import (
	"context"
	"errors"
	"net/http"
	"time"

	"github.com/deucaliondb/deucalion/api"
	"github.com/deucaliondb/deucalion/cluster/config"
	"github.com/deucaliondb/deucalion/cluster/imports"
	"github.com/deucaliondb/deucalion/monitor/rules/rulestore"
	"github.com/deucaliondb/deucalion/storage/expiry"
	"github.com/deucaliondb/deucalion/storage/gaps"
)

// stubServer sets the callbacks of c to those of a healthy node without a bucket, retention, rule
// files or pushed configuration. c.Exact must be set.
func stubServer(c *api.Config) {
	none, never := func() string { return "" }, func() bool { return false }
	c.Gaps = gaps.NewList()
	c.Status.Island, c.Status.Disk = none, none
	c.Status.NoConfiguration = func() (string, bool) { return "", false }
	c.Status.ObserveCheck = func(*http.Request, bool) {}
	c.Retention = api.RetentionOptions{
		Own:    func() (string, time.Duration) { return "", expiry.Forever },
		Paused: never, NoQuorum: never,
		Preview: func(context.Context, expiry.Policy) (*expiry.Preview, error) { return &expiry.Preview{}, nil },
		Limits:  func() expiry.Limits { return expiry.Limits{} },
		Hidden:  func() *expiry.Hidden { return nil },
		Choice:  func() imports.Choice { return imports.Choice{} },
	}
	c.Admin.Stored, c.Admin.ChangesFull, c.Admin.PushedConfig = c.Exact, never, noPushes{}
	c.Admin.Erase = func(context.Context, uint64, []string) []error { return nil }
	c.RuleGroups.Files = func(rulestore.ID) []rulestore.Group { return nil }
	c.Write.Hold = func(context.Context, string) (func(), error) { return func() {}, nil }
}

// noPushes is a config.Service that has no versions and accepts none.
type noPushes struct{}

func (noPushes) History(context.Context) (config.History, error) { return nil, nil }

func (noPushes) Push(context.Context, config.Request, string) (config.Result, error) {
	return config.Result{}, errors.ErrUnsupported
}

func (noPushes) Compare(context.Context, config.Bundle) (config.Comparison, error) {
	return config.Comparison{}, errors.ErrUnsupported
}

func (noPushes) Override(context.Context, config.Bundle, string) (config.Override, error) {
	return config.Override{}, errors.ErrUnsupported
}

func (noPushes) CheckOverride(context.Context, config.Bundle) (config.Override, error) {
	return config.Override{}, errors.ErrUnsupported
}

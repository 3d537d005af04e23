// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package admin

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"

	"github.com/deucaliondb/deucalion/api/httpapi"
	"github.com/deucaliondb/deucalion/api/web"
	"github.com/deucaliondb/deucalion/cluster/config"
)

// configRoutes registers the endpoints under /api/v1/admin/config.
func (a *API) configRoutes(handle func(methods, path string, h http.HandlerFunc)) {
	serve := func(call func(*http.Request, config.Request) (any, error)) http.HandlerFunc {
		return respondWith(func(w http.ResponseWriter, r *http.Request) (adminResult, error) {
			request, err := decodePush(w, r)
			if err != nil {
				return adminResult{}, err
			}
			data, err := call(r, request)
			switch {
			case errors.Is(err, config.ErrInvalid):
				err = httpapi.BadData(err)
			case errors.Is(err, config.ErrConflict):
				err = httpapi.Error{Err: err, Code: http.StatusConflict}
			}
			return adminResult{data: data}, err
		})
	}
	// A request holds several copies of its files, so only a few run at once.
	limited := func(h http.HandlerFunc) http.HandlerFunc {
		return httpapi.LimitConcurrency(maxConcurrentPushes, h).ServeHTTP
	}
	handle("GET", "/admin/config/history", a.Guard(serve(a.configHistory)))
	handle("POST", "/admin/config/push", limited(a.Guard(serve(a.pushConfig))))
	handle("POST", "/admin/config/preview", limited(a.Guard(serve(a.previewConfig))))
	// A node without a quorum is not ready.
	handle("POST", "/admin/config/override", limited(a.WhenEnabled(serve(a.overrideConfig))))
	handle("POST", "/admin/config/override/preview", limited(a.WhenEnabled(serve(a.previewOverride))))
}

const (
	maxConcurrentPushes = 2
	// maxPusherBytes limits the name under which a push is recorded.
	maxPusherBytes = 1024
)

func (a *API) configHistory(r *http.Request, _ config.Request) (any, error) {
	history, err := a.cfg.PushedConfig.History(r.Context())
	versions := []config.Version{}
	for _, stored := range history {
		versions = append(versions, stored.Version)
	}
	return versions, err
}

func (a *API) pushConfig(r *http.Request, request config.Request) (any, error) {
	return a.cfg.PushedConfig.Push(r.Context(), request, pusherOf(r))
}

func (a *API) overrideConfig(r *http.Request, request config.Request) (any, error) {
	return a.cfg.PushedConfig.Override(r.Context(), request.Files, pusherOf(r))
}

func (a *API) previewOverride(r *http.Request, request config.Request) (any, error) {
	return a.cfg.PushedConfig.CheckOverride(r.Context(), request.Files)
}

// pusherOf returns the name under which a push is recorded.
func pusherOf(r *http.Request) string {
	caller := web.CallerFrom(r.Context())
	user := caller.User
	if user == "" {
		user = caller.String()
	}
	return user[:min(len(user), maxPusherBytes)]
}

func (a *API) previewConfig(r *http.Request, request config.Request) (any, error) {
	return a.cfg.PushedConfig.Compare(r.Context(), request.Files)
}

// decodePush returns the body of a POST request.
func decodePush(w http.ResponseWriter, r *http.Request) (request config.Request, _ error) {
	if r.Method != http.MethodPost {
		return request, nil
	}
	body, err := httpapi.ReadBody(w, r, config.MaxRequestBytes)
	if err != nil {
		return request, err
	}
	decoder := json.NewDecoder(bytes.NewReader(body))
	decoder.DisallowUnknownFields()
	if err := decoder.Decode(&request); err != nil {
		return request, httpapi.BadData(fmt.Errorf("invalid request: %w", err))
	}
	return request, nil
}

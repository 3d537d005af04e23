// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api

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

// pushedConfig serves the endpoints under /api/v1/admin/config.
type pushedConfig struct{ *API }

func (a pushedConfig) routes(handle func(methods, path string, h http.HandlerFunc)) {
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
	guard, whenEnabled := admin(a).guard, admin(a).whenEnabled
	handle("GET", "/admin/config/history", guard(serve(a.history)))
	handle("POST", "/admin/config/push", limited(guard(serve(a.push))))
	handle("POST", "/admin/config/preview", limited(guard(serve(a.preview))))
	// A node without a quorum is not ready.
	handle("POST", "/admin/config/override", limited(whenEnabled(serve(a.override))))
	handle("POST", "/admin/config/override/preview", limited(whenEnabled(serve(a.previewOverride))))
}

const maxConcurrentPushes = 2

func (a pushedConfig) history(r *http.Request, _ config.Request) (any, error) {
	history, err := a.cfg.Admin.PushedConfig.History(r.Context())
	versions := []config.Version{}
	for _, stored := range history {
		versions = append(versions, stored.Version)
	}
	return versions, err
}

func (a pushedConfig) push(r *http.Request, request config.Request) (any, error) {
	return a.cfg.Admin.PushedConfig.Push(r.Context(), request, pusherOf(r))
}

func (a pushedConfig) override(r *http.Request, request config.Request) (any, error) {
	return a.cfg.Admin.PushedConfig.Override(r.Context(), request.Files, pusherOf(r))
}

func (a pushedConfig) previewOverride(r *http.Request, request config.Request) (any, error) {
	return a.cfg.Admin.PushedConfig.CheckOverride(r.Context(), request.Files)
}

// pusherOf returns the name under which a push is recorded.
func pusherOf(r *http.Request) string {
	caller := web.CallerFrom(r.Context())
	user := caller.User
	if user == "" {
		user = caller.String()
	}
	return user[:min(len(user), maxLoggedText)]
}

func (a pushedConfig) preview(r *http.Request, request config.Request) (any, error) {
	return a.cfg.Admin.PushedConfig.Compare(r.Context(), request.Files)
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

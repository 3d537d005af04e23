// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package admin

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"

	"github.com/oklog/ulid/v2"

	"github.com/deucaliondb/deucalion/api/httpapi"
	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/history/shipper"
)

// Bucket inspects and adopts the blocks in object storage. *shipper.Admin implements it.
type Bucket interface {
	Inventory(ctx context.Context) (*shipper.Inventory, error)
	Adopt(ctx context.Context, r shipper.AdoptRequest) (*shipper.AdoptPlan, error)
	Forget(ctx context.Context, id ulid.ULID) (*shipper.BlockInfo, error)
	Verify(ctx context.Context, id ulid.ULID) (*shipper.VerifyResult, error)
	InheritDeletes(ctx context.Context, source string, deletes []bucket.Mask) (int, error)
}

// withBucket adapts a call that needs object storage.
func (a *API) withBucket(call func(*http.Request) (any, error)) adminCall {
	return func(_ http.ResponseWriter, r *http.Request) (adminResult, error) {
		if a.cfg.Bucket == nil {
			return adminResult{}, httpapi.BadData(errors.New("object storage is not configured on this node: set --objstore.config-file"))
		}
		data, err := call(r)
		if errors.Is(err, shipper.ErrInvalid) {
			err = httpapi.BadData(err)
		}
		return adminResult{data: data}, err
	}
}

func (a *API) bucketBlocks(r *http.Request) (any, error) {
	return a.cfg.Bucket.Inventory(r.Context())
}

func (a *API) bucketVerify(r *http.Request) (any, error) {
	id, err := parseBlockID(r.FormValue("block"))
	if err != nil {
		return nil, err
	}
	return a.cfg.Bucket.Verify(r.Context(), id)
}

func (a *API) bucketForget(r *http.Request) (any, error) {
	id, err := parseBlockID(r.FormValue("block"))
	if err != nil {
		return nil, err
	}
	a.cfg.Logger.Info("Received request to forget a lost block", "block", id, "client", r.RemoteAddr)
	return a.cfg.Bucket.Forget(r.Context(), id)
}

func (a *API) bucketInherit(r *http.Request) (any, error) {
	source := r.FormValue("source")
	if source == "" {
		return nil, httpapi.BadData(errors.New(`missing parameter "source"`))
	}
	var deletes []bucket.Mask
	if err := json.Unmarshal([]byte(r.FormValue("deletes")), &deletes); err != nil {
		return nil, httpapi.BadData(fmt.Errorf(`invalid parameter "deletes": %w`, err))
	}
	added, err := a.cfg.Bucket.InheritDeletes(r.Context(), source, deletes)
	return map[string]int{"inherited": added}, err
}

func (a *API) bucketAdopt(r *http.Request) (_ any, err error) {
	// Reject unknown parameters, because a misspelled dry_run or block would adopt every block.
	known := []string{"block", "match", "discard_deletes", "dry_run", "plan"}
	for name, values := range r.Form {
		unknown := !slices.Contains(known, name)
		wronglyRepeated := name != "block" && len(values) > 1
		if unknown || wronglyRepeated {
			return nil, httpapi.BadData(fmt.Errorf("unknown or repeated parameter %q; the parameters are %v", name, known))
		}
	}
	request := shipper.AdoptRequest{Plan: r.FormValue("plan")}
	for _, text := range r.Form["block"] {
		id, err := parseBlockID(text)
		if err != nil {
			return nil, err
		}
		request.Blocks = append(request.Blocks, id)
	}
	if r.Form.Has("match") {
		request.Match, err = a.cfg.Parser.ParseMetricSelector(r.FormValue("match"))
		if err == nil && len(request.Match) == 0 {
			err = errors.New("the selector has no matchers")
		}
		if err != nil {
			return nil, httpapi.BadData(fmt.Errorf(`invalid parameter "match", expected a selector such as {cluster="eu1"}: %w`, err))
		}
	}
	for name, to := range map[string]*bool{"dry_run": &request.DryRun, "discard_deletes": &request.DiscardDeletes} {
		if r.Form.Has(name) {
			*to, err = strconv.ParseBool(r.FormValue(name))
			if err != nil {
				return nil, httpapi.BadData(fmt.Errorf("invalid parameter %q: %w", name, err))
			}
		}
	}
	if !request.DryRun {
		a.cfg.Logger.Info("Received request to adopt blocks in object storage", "client", r.RemoteAddr)
	}
	return a.cfg.Bucket.Adopt(r.Context(), request)
}

func parseBlockID(text string) (ulid.ULID, error) {
	id, err := ulid.ParseStrict(text)
	if err != nil {
		return id, httpapi.BadData(fmt.Errorf("invalid block %q, expected a ULID as listed by `deucalion bucket ls`", text))
	}
	return id, nil
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"time"

	"github.com/deucaliondb/deucalion/api/fanout"
	"github.com/deucaliondb/deucalion/api/httpapi"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/monitor/rules/rulestore"
)

var errRuleFile = httpapi.BadData(errors.New("the namespace is the path of a rule file; edit the file and reload, or choose another namespace"))

// fileGroups returns the groups of rule files that id selects. They come from the same node as
// /api/v1/rules, because the paths and contents of the files can differ between nodes.
func (a *ruleGroups) fileGroups(ctx context.Context, id rulestore.ID) (groups []rulestore.Group, err error) {
	err = a.leader.untilAnswered(ctx, func(deadline time.Time) (err error) {
		groups, err = a.fileGroupsOfLeader(ctx, deadline, id)
		return err
	})
	return groups, err
}

func (a *ruleGroups) fileGroupsOfLeader(ctx context.Context, deadline time.Time, id rulestore.ID) ([]rulestore.Group, error) {
	leader, ok := a.leader.roster.Leader()
	if !ok || leader == a.id || a.isAlone() {
		return a.opts.Files(id), nil
	}
	query := url.Values{"file": {id.Namespace}, "group": {id.Name}}
	resp, err := a.leader.ask(ctx, deadline, leader, "/api/v1"+protocol.RuleFileGroupsRoute+"?"+query.Encode(), http.Header{})
	if err != nil {
		return nil, fmt.Errorf("list the rule files: %w", err)
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("ask leader %s for its rule files: status %d", leader, resp.StatusCode)
	}
	var body struct{ Data []rulestore.Group }
	if err := json.NewDecoder(io.LimitReader(resp.Body, fanout.MaxResponseBytes)).Decode(&body); err != nil {
		return nil, fmt.Errorf("read the rule files of leader %s: %w", leader, err)
	}
	return body.Data, nil
}

func (a *ruleGroups) serveFileGroups(w http.ResponseWriter, r *http.Request) {
	query := r.URL.Query()
	httpapi.Respond(w, a.opts.Files(rulestore.ID{Namespace: query.Get("file"), Name: query.Get("group")}))
}

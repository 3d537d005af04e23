// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api

import (
	"net/http"
	"slices"
	"strings"

	"github.com/deucaliondb/deucalion/monitor/rules/rulestore"
)

// This file adapts the ruler configuration API to clients whose needs conflict.

// isGrafana reports whether r has the parameter that Grafana adds to each request to a Mimir ruler.
func isGrafana(r *http.Request) bool { return r.URL.Query().Get("subtype") == "mimir" }

// visibleGroups returns the groups that id selects, sorted by ID, in the form that the client needs.
func (a rulerConfig) visibleGroups(r *http.Request, id rulestore.ID) ([]rulestore.Group, error) {
	groups, err := rulestore.Select(a.fsm, id)
	if err != nil {
		return nil, err
	}
	// Grafana shows an evaluated group that is missing here as being deleted. Other clients must
	// not see rule files, because a sync would try to delete their groups.
	if isGrafana(r) {
		files, err := a.fileGroups(r.Context(), id)
		if err != nil {
			return nil, err
		}
		groups = append(files, groups...) // As in evaluation, a file wins over a stored group.
		slices.SortStableFunc(groups, func(a, b rulestore.Group) int { return a.Compare(b.ID) })
		groups = slices.CompactFunc(groups, func(a, b rulestore.Group) bool { return a.ID == b.ID })
	}
	// Grafana matches rules by their labels in /api/v1/rules, and its releases before 2026 reject a
	// group that has labels. mimirtool ignores the labels of a group when it compares the full
	// listing with its files, so it would never apply a change to them.
	mimirtoolListing := id.Namespace == "" && strings.HasPrefix(r.UserAgent(), "mimirtool/")
	if isGrafana(r) || mimirtoolListing {
		for i, g := range groups {
			groups[i] = g.Flatten()
		}
	}
	return groups, nil
}

// rejectFileEdit fails if Grafana tries to change a rule file. It offers that for every group.
func (a rulerConfig) rejectFileEdit(r *http.Request, namespace string) error {
	if !isGrafana(r) {
		return nil
	}
	files, err := a.fileGroups(r.Context(), rulestore.ID{Namespace: namespace})
	if len(files) > 0 {
		return errRuleFile
	}
	return err
}

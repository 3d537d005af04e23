// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package admin

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/deucaliondb/deucalion/api/httpapi"
	"github.com/deucaliondb/deucalion/monitor/rules/backfill"
	"github.com/deucaliondb/deucalion/monitor/rules/rulestore"
	"github.com/deucaliondb/deucalion/query/syntax"
)

const (
	// maxBackfillFile limits a rule file, because parsing YAML can take 200 times its size.
	maxBackfillFile = rulestore.MaxGroupBytes
	// maxBackfillFiles limits the size of all rule files, which every slice parses again.
	maxBackfillFiles = 4 * maxBackfillFile
	// maxBackfillRules limits the rules of all files, which YAML aliases can multiply.
	maxBackfillRules = 50_000
)

// backfillGroups holds the groups that a backfill knows.
type backfillGroups struct {
	// selected and unselected are from the request's rule files, or else from the cluster.
	selected, unselected []rulestore.Group
	// loaded has the groups of the cluster if the request has files.
	loaded []rulestore.Group
}

// checkBackfillSize rejects rule files that are too large to parse.
func checkBackfillSize(files, names []string) error {
	total := 0
	for i, text := range files {
		total += len(text)
		if len(text) > maxBackfillFile || total > maxBackfillFiles {
			err := fmt.Errorf("%.1000s exceeds the limit of %d bytes for one file or %d bytes for all; "+
				"pass only the groups to backfill, or load them and select them by name", backfillFileName(names, i), maxBackfillFile, maxBackfillFiles)
			return httpapi.Error{Err: err, Code: http.StatusRequestEntityTooLarge}
		}
	}
	return nil
}

func backfillFileName(names []string, i int) string {
	if i < len(names) {
		return names[i]
	}
	return fmt.Sprintf("file %d", i+1)
}

func (a *API) backfillGroups(r *http.Request) (groups backfillGroups, _ error) {
	selection, err := parseGroupSelection(r.Form)
	if err != nil {
		return groups, httpapi.BadData(err)
	}
	stored, err := rulestore.List(a.cfg.FSM, "")
	if err != nil {
		return groups, err
	}
	fromFiles, err := a.cfg.Backfill.FileGroups(r.Context(), rulestore.ID{})
	if err != nil {
		return groups, err
	}
	candidates, where := slices.Concat(stored, fromFiles), "the cluster has"
	if r.Form.Has("rules") {
		groups.loaded, where = candidates, "the rule files have"
		candidates, err = parseBackfillFiles(r.Form["rules"], r.Form["filename"])
		if err != nil {
			return groups, httpapi.BadData(err)
		}
	}
	for _, g := range candidates {
		if selection.selects(g.ID) {
			groups.selected = append(groups.selected, g)
		} else {
			groups.unselected = append(groups.unselected, g)
		}
	}
	if err := selection.checkFound(groups.selected); err != nil {
		return groups, httpapi.BadData(fmt.Errorf("%s %w", where, err))
	}
	return groups, nil
}

func parseBackfillFiles(files, names []string) (groups []rulestore.Group, _ error) {
	rules := 0
	for i, text := range files {
		name := backfillFileName(names, i)
		_, parsed, err := rulestore.ParseFile(name, []byte(text))
		incomplete, isIncomplete := errors.AsType[*rulestore.IncompleteError](err)
		if isIncomplete {
			err = incomplete.Problem // The remedy is for a sync.
		}
		if err != nil {
			return nil, fmt.Errorf("%.1000s: %w", name, err)
		}
		for _, g := range parsed {
			rules += len(g.Rules)
		}
		if rules > maxBackfillRules {
			return nil, fmt.Errorf("the files have more than %d rules; pass only the groups to backfill", maxBackfillRules)
		}
		groups = append(groups, parsed...)
	}
	var expansion syntax.Expansion
	rulestore.Expand(&expansion, groups...)
	return groups, expansion.Check()
}

// howToAdd explains how to backfill the given groups too.
func (g backfillGroups) howToAdd(ids []rulestore.ID) string {
	onlyLoaded := slices.DeleteFunc(slices.Clone(ids), func(id rulestore.ID) bool { return hasGroup(g.unselected, id) })
	if len(onlyLoaded) > 0 {
		return "add the files of the groups that it depends on, or first backfill them without files: " + groupFlags(onlyLoaded)
	}
	for _, selected := range g.selected {
		ids = append(ids, selected.ID)
	}
	return "backfill these groups together: " + groupFlags(ids)
}

func groupFlags(ids []rulestore.ID) string {
	var flags []string
	for _, id := range ids {
		flags = append(flags, "--group="+backfill.ShellQuote(id.Name), "--namespace="+backfill.ShellQuote(id.Namespace))
	}
	slices.Sort(flags)
	return strings.Join(slices.Compact(flags), " ")
}

func hasGroup(groups []rulestore.Group, id rulestore.ID) bool {
	return slices.ContainsFunc(groups, func(g rulestore.Group) bool { return id.Selects(g.ID) })
}

// groupSelection has a list for each of the parameters namespace, group and id that is set. A group
// is selected if it matches an element of every list.
type groupSelection [][]rulestore.ID

func parseGroupSelection(form url.Values) (selection groupSelection, _ error) {
	var namespaces, names, ids []rulestore.ID
	for _, text := range form["namespace"] {
		namespaces = append(namespaces, rulestore.ID{Namespace: text})
	}
	for _, text := range form["group"] {
		names = append(names, rulestore.ID{Name: text})
	}
	for _, text := range form["id"] {
		var id rulestore.ID
		if err := json.Unmarshal([]byte(text), &id); err != nil || id.Namespace == "" || id.Name == "" {
			return nil, fmt.Errorf(`invalid id %.100q: use {"namespace":"...","name":"..."}`, text)
		}
		ids = append(ids, id)
	}
	for _, list := range [][]rulestore.ID{names, namespaces, ids} {
		list = slices.DeleteFunc(list, func(id rulestore.ID) bool { return id == rulestore.ID{} })
		if len(list) > 0 {
			selection = append(selection, list)
		}
	}
	if len(selection) == 0 && !form.Has("rules") {
		return nil, errors.New(`pass the text of a rule file in "rules", or select groups with "namespace" or "group"`)
	}
	return selection, nil
}

func (s groupSelection) selects(group rulestore.ID) bool {
	for _, list := range s {
		if !slices.ContainsFunc(list, func(id rulestore.ID) bool { return id.Selects(group) }) {
			return false
		}
	}
	return true
}

// checkFound fails if a value has selected no group, so that a typo among several is noticed.
func (s groupSelection) checkFound(selected []rulestore.Group) error {
	for _, id := range append(slices.Concat(s...), rulestore.ID{}) {
		if hasGroup(selected, id) {
			continue
		}
		problem := "no rule group"
		if id.Name != "" {
			problem += fmt.Sprintf(" %.1000q", id.Name)
		}
		if id.Namespace != "" {
			problem += fmt.Sprintf(" in namespace %.1000q", id.Namespace)
		}
		if len(s) > 1 {
			problem += " that matches both the selected names and namespaces"
		}
		return errors.New(problem)
	}
	return nil
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rules

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/rulefmt"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/rules"

	"github.com/deucaliondb/deucalion/internal/textfile"
)

// ruleSet holds the contents of the rule files, and the global defaults for their groups.
type ruleSet struct {
	files                 []string
	groups                map[string]*rulefmt.RuleGroups // By file name. The groups are immutable.
	sums                  map[string][sha256.Size]byte   // Of the content of each file.
	scheme                model.ValidationScheme
	interval, queryOffset time.Duration
	hash                  string // Result of computeHash.
}

// addFile reads a rule file. It parses and validates the file only if previous has another content.
func (s *ruleSet) addFile(file string, previous *ruleSet, p parser.Parser, logger *slog.Logger) error {
	content, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	s.files, s.sums[file] = append(s.files, file), sha256.Sum256(content)
	if s.sums[file] == previous.sums[file] && s.scheme == previous.scheme {
		s.groups[file] = previous.groups[file]
		return nil
	}
	groups, errs := rulefmt.Parse(content, false, s.scheme, p, logger)
	for i, err := range errs {
		errs[i] = fmt.Errorf("%s: %w", file, err)
	}
	if len(errs) > 0 {
		return textfile.ExplainYAML(content, errors.Join(errs...))
	}
	s.groups[file] = groups
	return checkTemplateSizes(groups)
}

// hasSameContent reports whether the hash of previous also applies to s.
func (s *ruleSet) hasSameContent(previous *ruleSet) bool {
	sameDefaults := s.interval == previous.interval && s.queryOffset == previous.queryOffset
	return previous.hash != "" && sameDefaults && maps.Equal(s.sums, previous.sums)
}

// computeHash returns a hash of everything that affects the results of the rules. It ignores file
// names, the order of the groups, comments and formatting. Nodes of different versions compare
// their hashes, so the encoding must not change.
func (s *ruleSet) computeHash(p parser.Parser) (string, error) {
	var groups []string
	for _, file := range s.files {
		for _, g := range s.groups[file].Groups {
			text, err := s.canonical(g, p)
			if err != nil {
				return "", fmt.Errorf("rule file %q: %w", file, err)
			}
			groups = append(groups, text)
		}
	}
	slices.Sort(groups)
	sum := sha256.Sum256([]byte(strings.Join(groups, "")))
	return hex.EncodeToString(sum[:8]), nil
}

// canonical returns the same text for all equivalent spellings of g.
func (s *ruleSet) canonical(g rulefmt.RuleGroup, p parser.Parser) (string, error) {
	interval, offset := s.interval, s.queryOffset
	if g.Interval != 0 {
		interval = time.Duration(g.Interval)
	}
	if g.QueryOffset != nil {
		offset = time.Duration(*g.QueryOffset)
	}
	var b strings.Builder
	fmt.Fprintf(&b, "group %q %d %d %d\n", g.Name, interval, offset, g.Limit)
	for _, r := range g.Rules {
		expr, err := p.ParseExpr(r.Expr)
		if err != nil {
			return "", err
		}
		// Package fmt prints maps in the order of their keys.
		fmt.Fprintf(&b, "rule %q %q %q %d %d %q %q\n", r.Record, r.Alert, expr.String(), r.For, r.KeepFiringFor,
			rules.FromMaps(g.Labels, r.Labels).Map(), r.Annotations)
	}
	return b.String(), nil
}

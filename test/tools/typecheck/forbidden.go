// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"fmt"
	"go/token"
	"go/types"
	"slices"
	"strings"
)

const (
	module    = "github.com/deucaliondb/deucalion/"
	tsdb      = "github.com/prometheus/prometheus/tsdb"
	blockfile = "storage/blockfile"
)

// A rule forbids a function, method or type of a library in the product. Tests may use it.
type rule struct {
	name    string // As in types.Func.FullName.
	instead string
	allowed []string // The packages that may use it.
}

// rules keep the product away from the crashes that the packages blockfile and fileutil describe.
var rules = []rule{
	{tsdb + ".OpenBlock", "blockfile.Open", nil},
	{tsdb + "/index.NewReader", "blockfile.NewIndex", nil},
	{tsdb + "/index.NewFileReader", "blockfile.NewIndex", nil},
	{tsdb + "/chunks.NewDirReader", "blockfile.Open", nil},
	// The writers of a block run under fileutil.CatchFault.
	{tsdb + "/fileutil.OpenMmapFile", "fileutil.OpenMapped", []string{"storage/blocks"}},
	{"runtime/debug.SetPanicOnFault", "fileutil.CatchFault", []string{"internal/fileutil"}},

	{tsdb + ".NewBlockQuerier", "blockfile.NewQuerier", []string{blockfile}},
	{tsdb + ".NewBlockChunkQuerier", "blockfile.NewChunkQuerier", []string{blockfile}},
	{tsdb + ".NewBlockChunkSeriesSet", "blockfile.NewChunkQuerier", nil},
	{tsdb + ".NewHeadAndOOOQuerier", "blockfile.NewQuerier", nil},
	{tsdb + ".NewHeadAndOOOChunkQuerier", "blockfile.NewChunkQuerier", nil},
	{tsdb + ".DefaultBlockPopulator", "blockfile.Populator", []string{blockfile}},
	{tsdb + ".NewLeveledCompactor", "blocks.Write", nil},
	{tsdb + ".NewLeveledCompactorWithChunkSize", "blocks.Write", nil},
	{tsdb + ".NewLeveledCompactorWithOptions", "blocks.Write", []string{blockfile}},
	{tsdb + ".Open", "blockfile.OpenDB", []string{blockfile}},
	{tsdb + ".OpenDBReadOnly", "blockfile.OpenDB", nil},
	// The range of these compactions may end within a chunk.
	{"(*" + tsdb + ".DB).CompactHead", "blocks.Write", nil},
	{"(*" + tsdb + ".DB).Snapshot", "blocks.Write", nil},
	// Package recovery adds only the ranges of chunks and blocks, and its own finite allTime.
	{"(" + tsdb + "/tombstones.Intervals).Add", "blockfile.AddInterval", []string{blockfile, "cluster/recovery"}},
	{"(*" + tsdb + "/tombstones.MemTombstones).AddInterval", "blockfile.AddTombstones", []string{blockfile, "cluster/recovery"}},
}

// useChecker collects the violations of rules.
type useChecker struct {
	rules      map[string]rule
	violations []string
	// unused has the exceptions that no use has needed yet. Reporting them also detects a rule that
	// stopped matching because the library has renamed something.
	unused map[exception]bool
}

type exception struct{ name, pkg string }

func newUseChecker(rules []rule) *useChecker {
	c := &useChecker{rules: map[string]rule{}, unused: map[exception]bool{}}
	for _, r := range rules {
		c.rules[r.name] = r
		for _, pkg := range r.allowed {
			c.unused[exception{r.name, pkg}] = true
		}
	}
	return c
}

// check records that the package with the given import path uses object.
func (c *useChecker) check(path string, at token.Position, object types.Object) {
	pkg := strings.TrimPrefix(path, module)
	isTestCode := strings.HasPrefix(pkg, "test/")
	r, forbidden := c.rules[fullName(object)]
	switch {
	case !forbidden, isTestCode:
	case slices.Contains(r.allowed, pkg):
		delete(c.unused, exception{r.name, pkg})
	default:
		c.violations = append(c.violations, fmt.Sprintf("%s: %s can crash the process; use %s", at, r.name, r.instead))
	}
}

func (c *useChecker) findings() []string {
	all := slices.Clone(c.violations)
	for e := range c.unused {
		all = append(all, fmt.Sprintf("%s no longer uses %s; update test/tools/typecheck/forbidden.go", e.pkg, e.name))
	}
	slices.Sort(all)
	return all
}

// fullName returns the qualified name of a function, method or type, and otherwise "".
func fullName(object types.Object) string {
	switch o := object.(type) {
	case *types.Func:
		return o.FullName()
	case *types.TypeName:
		return types.TypeString(o.Type(), nil)
	}
	return ""
}

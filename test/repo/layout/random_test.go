// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package layout_test

import (
	"go/ast"
	"go/parser"
	"go/token"
	"path"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

var (
	// unseededRandom matches the sources of random numbers that the simulation cannot seed. The
	// bytes and text of crypto/rand are allowed, because IDs and secrets need them.
	unseededRandom = regexp.MustCompile(`^(math/rand(/v2)?\.(New.*|PCG|ChaCha8|Seed)|crypto/rand\.Int|golang\.org/x/exp/rand\..*)$`)
	mayBeUnseeded  = regexp.MustCompile(`^test/|_test\.go$`)
)

func TestSimulationCanSeedAllJitter(t *testing.T) {
	for _, p := range packages(t) {
		for _, name := range p.files() {
			file := path.Join(p.path(), filepath.Base(name))
			if mayBeUnseeded.MatchString(file) {
				continue
			}
			for _, use := range unseededUses(t, name) {
				t.Errorf("%s uses %s, which the simulation cannot seed: use a top-level function of math/rand/v2, such as N", file, use)
			}
		}
	}
}

// unseededUses returns the matches of unseededRandom in a source file.
func unseededUses(t *testing.T, name string) (uses []string) {
	f, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.SkipObjectResolution)
	require.NoError(t, err)
	imported := map[string]string{}
	for _, spec := range f.Imports {
		importPath := strings.Trim(spec.Path.Value, `"`)
		local := path.Base(strings.TrimSuffix(importPath, "/v2"))
		if spec.Name != nil {
			local = spec.Name.Name
		}
		imported[local] = importPath
	}
	for n := range ast.Preorder(f) {
		selector, ok := n.(*ast.SelectorExpr)
		if !ok {
			continue
		}
		pkg, ok := selector.X.(*ast.Ident)
		if !ok {
			continue
		}
		use := imported[pkg.Name] + "." + selector.Sel.Name
		if unseededRandom.MatchString(use) {
			uses = append(uses, use)
		}
	}
	return uses
}

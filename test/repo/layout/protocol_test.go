// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package layout_test

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

var declaresProtocol = regexp.MustCompile(`^attribute\.New(Key|Field)$|^transport\.New(Call|BinaryCall|HTTPCall|LongPoll|Sequence)$`)

// A second declaration would be tied to the first only by its name, so a renamed JSON field would
// compile and then read as zero.
func TestProtocolIsDeclaredInOnePackage(t *testing.T) {
	for _, p := range packages(t) {
		if p.path() == "cluster/protocol" || strings.HasPrefix(p.path(), "test/") {
			continue
		}
		for _, name := range p.GoFiles {
			for _, u := range uses(t, filepath.Join(p.Dir, name), declaresProtocol) {
				t.Errorf("%s/%s: %s uses %s; declare it in cluster/protocol instead", p.path(), name, u.qualified(), u.name)
			}
			for _, path := range undeclaredPaths(t, filepath.Join(p.Dir, name)) {
				if p.path() != "cluster/transport" {
					t.Errorf("%s/%s serves %s to peers; declare the path in cluster/protocol", p.path(), name, path)
				}
			}
		}
	}
}

// undeclaredPaths returns the first arguments of HandlePeers that are not from package protocol.
func undeclaredPaths(t *testing.T, name string) (paths []string) {
	f, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.SkipObjectResolution)
	require.NoError(t, err)
	for n := range ast.Preorder(f) {
		call, ok := n.(*ast.CallExpr)
		if !ok || !strings.HasSuffix(types.ExprString(call.Fun), ".HandlePeers") {
			continue
		}
		path := types.ExprString(call.Args[0])
		if !strings.HasPrefix(path, "protocol.") {
			paths = append(paths, path)
		}
	}
	return paths
}

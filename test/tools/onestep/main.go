// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Command onestep reports the statements that hide in the header of an "if", in the Go lines that have
// changed since this check was added. Only the assignment of an error or of "ok" may stand there:
//
//	if s.limit = limit; s.unknown {   // Reported.
//	if v, ok := m[key]; ok {          // Allowed.
//	if err := s.flush(); err != nil { // Allowed.
//
// With files as arguments, it checks all of their lines. It must run in the root of the repository.
package main

import (
	"cmp"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"maps"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// self is the file whose first commit is the baseline.
const self = "test/tools/onestep/main.go"

var (
	allowedName = regexp.MustCompile(`^(ok|err|errs|.*Err)$`)
	hunkHeader  = regexp.MustCompile(`^@@ -\S+ \+(\d+)\S* @@`)
	// assigned matches a line of a diff up to the variables that the header of its "if" assigns.
	assigned = regexp.MustCompile(`^[-+]\s*((?:} else )?if [\w., ]+ :?=)`)
)

// changes maps a file to its changed lines. A nil set stands for all lines.
type changes map[string]map[int]bool

func main() {
	findings, err := run(os.Args[1:])
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(2)
	}
	for _, position := range findings {
		fmt.Printf("%s: move this statement before the \"if\"; only the assignment of an error or of ok may stand in it\n", position)
	}
	if len(findings) > 0 {
		os.Exit(1)
	}
}

func run(files []string) (findings []string, err error) {
	changed := changes{}
	for _, file := range files {
		changed[file] = nil
	}
	if len(files) == 0 {
		changed, err = changedLines()
		if err != nil {
			return nil, err
		}
	}
	for _, file := range slices.Sorted(maps.Keys(changed)) {
		lines, err := hiddenStatements(file)
		if err != nil {
			return nil, err
		}
		for _, line := range lines {
			if changed[file] == nil || changed[file][line] {
				findings = append(findings, fmt.Sprintf("%s:%d", file, line))
			}
		}
	}
	return findings, nil
}

func git(args ...string) (string, error) {
	cmd := exec.Command("git", append([]string{"-c", "core.quotePath=false"}, args...)...)
	cmd.Stderr = os.Stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("git %s: %w", args[0], err)
	}
	return strings.TrimSpace(string(out)), nil
}

// changedLines compares the work tree, including untracked files, with the baseline. The lines of a
// renamed file count as unchanged.
func changedLines() (changes, error) {
	baseline, err := git("log", "--diff-filter=A", "--format=%H", "-1", "--", self)
	if err != nil {
		return nil, err
	}
	paths := []string{"--", "*.go", ":!*/testdata/*"}
	diff, err := git(append([]string{
		"diff", "--unified=0", "--find-renames", "-l0", "--no-color", "--no-ext-diff", "--no-prefix", cmp.Or(baseline, "HEAD"),
	}, paths...)...)
	if err != nil {
		return nil, err
	}
	untracked, err := git(append([]string{"ls-files", "--others", "--exclude-standard"}, paths...)...)
	if err != nil {
		return nil, err
	}
	changed := parseDiff(diff)
	for file := range strings.Lines(untracked) {
		changed[strings.TrimSuffix(file, "\n")] = nil
	}
	return changed, nil
}

// parseDiff returns the added lines of a diff without context and prefixes. It omits an "if" that
// replaces one with the same variables, so that renaming what an old line calls keeps it exempt.
func parseDiff(diff string) changes {
	changed, file, number := changes{}, "", 0
	removed := map[string]int{}
	for line := range strings.Lines(diff) {
		hunk, variables := hunkHeader.FindStringSubmatch(line), assigned.FindStringSubmatch(line)
		switch {
		case strings.HasPrefix(line, "+++ "):
			file = strings.TrimSpace(line[len("+++ "):])
		case hunk != nil:
			number, _ = strconv.Atoi(hunk[1])
			clear(removed)
		case variables != nil && line[0] == '-':
			removed[variables[1]]++
		case variables != nil && removed[variables[1]] > 0:
			removed[variables[1]]--
			number++
		case line[0] == '+':
			if changed[file] == nil {
				changed[file] = map[int]bool{}
			}
			changed[file][number] = true
			number++
		}
	}
	return changed
}

// hiddenStatements returns the lines of the findings in a file.
func hiddenStatements(file string) (lines []int, err error) {
	positions := token.NewFileSet()
	f, err := parser.ParseFile(positions, file, nil, parser.ParseComments|parser.SkipObjectResolution)
	if err != nil || ast.IsGenerated(f) {
		return nil, err
	}
	for node := range ast.Preorder(f) {
		statement, ok := node.(*ast.IfStmt)
		if ok && statement.Init != nil && !isAllowed(statement.Init) {
			lines = append(lines, positions.Position(statement.Init.Pos()).Line)
		}
	}
	return lines, nil
}

// isAllowed reports whether a statement assigns an error or "ok" as its last result. It goes by the
// name, so that it needs no type check.
func isAllowed(statement ast.Stmt) bool {
	assignment, ok := statement.(*ast.AssignStmt)
	if !ok || len(assignment.Rhs) > 1 {
		return false
	}
	name, ok := assignment.Lhs[len(assignment.Lhs)-1].(*ast.Ident)
	return ok && allowedName.MatchString(name.Name)
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package usage

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"
	"text/template/parse"

	"github.com/grafana/regexp"
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql/parser"

	"github.com/deucaliondb/deucalion/query/syntax"
)

const (
	// unknown stands for text that only an active alert provides. It is valid in names, strings and
	// regular expressions.
	unknown = "__unknown_text__"
	// alertVariables declares the variables that Prometheus gives to the templates of alerts.
	alertVariables = "{{$labels := .}}{{$externalLabels := .}}{{$externalURL := .}}{{$value := .}}"
	// maxFragmentBytes bounds the text of a template that doubles a variable repeatedly.
	maxFragmentBytes = 16 << 10
	quotedString     = `"(?:\\.|[^"\\])*"|'(?:\\.|[^'\\])*'|` + "`[^`]*`"
)

var (
	// templateWord matches the possible metric names in a template.
	templateWord = regexp.MustCompile(`[\pL_:][\pL\d_:.]*`)
	// queryPart matches the possible selectors in a query, and the strings and ranges between them.
	queryPart = regexp.MustCompile(`[\w:]*\s*\{(?:` + quotedString + `|[^}])*\}|[\w:]+|\[[^\]]*\]|` + quotedString)
	// unknownMatchers matches unknown text in the place of whole matchers.
	unknownMatchers = regexp.MustCompile(`([{,])\s*` + unknown + `\s*([,}])`)
)

// templateQueries returns expressions that select at least the metrics that the template of an
// alert may query, except for metrics of whose name nothing is known.
func templateQueries(text string) []parser.Expr {
	trees := map[string]*parse.Tree{}
	root := parse.New("alert")
	root.Mode = parse.SkipFuncCheck
	if _, err := root.Parse(alertVariables+text, "", "", trees); err != nil {
		return nil // An invalid template runs no query.
	}
	var exprs []parser.Expr
	for _, tree := range trees {
		s := templateScan{variables: map[string]fragment{}}
		s.eval(tree.Root)
		for _, query := range s.queries {
			exprs = append(exprs, parseIncomplete(query)...)
		}
	}
	return exprs
}

// parseIncomplete parses a query that contains unknown. If that fails, for example because a range
// is unknown, it returns the single selectors.
func parseIncomplete(qry string) (exprs []parser.Expr) {
	p := syntax.NewParser(parser.Options{EnableExperimentalFunctions: true})
	qry = unknownMatchers.ReplaceAllString(qry, "${1}"+unknown+`="x"${2}`)
	parts := []string{qry}
	if _, err := p.ParseExpr(qry); err != nil {
		parts = queryPart.FindAllString(qry, -1)
	}
	for _, part := range parts {
		expr, err := p.ParseExpr(part)
		if err != nil {
			continue
		}
		for _, selector := range parser.ExtractSelectors(expr) {
			for i, m := range selector {
				selector[i] = widen(m)
			}
		}
		exprs = append(exprs, expr)
	}
	return exprs
}

var anyName = labels.MustNewMatcher(labels.MatchNotEqual, model.MetricNameLabel, "")

// widen returns a matcher that accepts any text in the place of unknown.
func widen(m *labels.Matcher) *labels.Matcher {
	pattern := m.Value
	switch {
	case strings.Contains(m.Name, unknown):
		return anyName
	case !strings.Contains(m.Value, unknown):
		return m
	case m.Type == labels.MatchNotEqual, m.Type == labels.MatchNotRegexp:
		return anyName
	case m.Name == model.MetricNameLabel && m.Value == unknown:
		return m // This is often a number, as in "x > %f", and must not use all metrics.
	case m.Type == labels.MatchEqual:
		pattern = regexp.QuoteMeta(pattern)
	}
	wide, err := labels.NewMatcher(labels.MatchRegexp, m.Name, strings.ReplaceAll(pattern, unknown, ".*"))
	if err != nil {
		return anyName
	}
	return wide
}

// fragment is the value of an expression in a template. It may contain unknown.
type fragment string

// Format accepts every verb, because the type of an unknown value is unknown too.
func (f fragment) Format(w fmt.State, verb rune) {
	text := string(f)
	if verb == 'q' {
		text = strconv.Quote(text)
	}
	fmt.Fprint(w, text)
}

// templateScan collects the arguments of query in all branches of a template. Executing the
// template would skip the branches that depend on an alert or on the result of another query.
type templateScan struct {
	variables map[string]fragment // includes "."
	queries   []string
}

func (s *templateScan) eval(node parse.Node) fragment {
	switch n := node.(type) {
	case *parse.StringNode:
		return fragment(n.Text)
	case *parse.VariableNode, *parse.DotNode:
		return cmp.Or(s.variables[n.String()], unknown)
	case *parse.PipeNode:
		return s.evalPipeline(n)
	case *parse.ListNode:
		for _, child := range n.Nodes {
			s.eval(child)
		}
	case *parse.ActionNode:
		s.eval(n.Pipe)
	case *parse.TemplateNode:
		s.eval(n.Pipe)
	case *parse.ChainNode:
		s.eval(n.Node)
	case *parse.IfNode:
		s.eval(n.Pipe)
		s.evalBranches(&n.BranchNode, s.variables["."])
	case *parse.RangeNode:
		s.eval(n.Pipe)
		s.evalBranches(&n.BranchNode, unknown)
	case *parse.WithNode:
		s.evalBranches(&n.BranchNode, s.eval(n.Pipe))
	}
	return unknown
}

func (s *templateScan) evalBranches(n *parse.BranchNode, dot fragment) {
	outer := s.variables["."]
	s.variables["."] = dot
	s.eval(n.List)
	s.variables["."] = outer
	if n.ElseList != nil {
		s.eval(n.ElseList)
	}
}

func (s *templateScan) evalPipeline(pipe *parse.PipeNode) (value fragment) {
	if pipe == nil {
		return unknown
	}
	for i, command := range pipe.Cmds {
		var args []any
		for _, arg := range command.Args[1:] {
			args = append(args, s.eval(arg))
		}
		if i > 0 {
			args = append(args, value)
		}
		value = s.call(command.Args[0], args)
		if len(value) > maxFragmentBytes {
			value = unknown
		}
	}
	for _, variable := range pipe.Decl {
		s.variables[variable.String()] = value
	}
	return value
}

func (s *templateScan) call(function parse.Node, args []any) fragment {
	if len(args) == 0 {
		return s.eval(function)
	}
	switch function.String() {
	case "print":
		return fragment(fmt.Sprint(args...))
	case "printf":
		return fragment(fmt.Sprintf(fmt.Sprint(args[0]), args[1:]...))
	case "query":
		s.queries = append(s.queries, fmt.Sprint(args[0]))
	}
	return unknown
}

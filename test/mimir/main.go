// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Mimir calls the rules API with the client, parser and comparison of mimirtool, for test/rules.
// The whole mimirtool would take much longer to build. This is a separate module because it needs
// Grafana's fork of Prometheus, and because Mimir's AGPL code must stay out of the server.
//
// Usage:
//
//	mimir URL sync FILE...
//	mimir URL list|delete-namespace NAMESPACE
//	mimir URL get NAMESPACE GROUP
package main

import (
	"context"
	"errors"
	"fmt"
	"os"

	"github.com/go-kit/log"
	"github.com/grafana/mimir/pkg/mimirtool/client"
	"github.com/grafana/mimir/pkg/mimirtool/rules"
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/promql/parser"
	"go.yaml.in/yaml/v3"
)

func main() {
	result, err := run(context.Background(), os.Args[1:])
	if err == nil {
		err = yaml.NewEncoder(os.Stdout).Encode(result)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func run(ctx context.Context, args []string) (any, error) {
	if len(args) < 3 {
		return nil, errors.New("expected a URL, a command and its arguments")
	}
	c, err := client.New(client.Config{Address: args[0], ID: "anonymous"}, log.NewNopLogger())
	if err != nil {
		return nil, err
	}
	switch command, args := args[1], args[2:]; {
	case command == "sync":
		return sync(ctx, c, args)
	case command == "list":
		return c.ListRules(ctx, args[0])
	case command == "delete-namespace":
		return nil, c.DeleteNamespace(ctx, args[0])
	case command == "get" && len(args) == 2:
		return c.GetRuleGroup(ctx, args[0], args[1])
	}
	return nil, fmt.Errorf("invalid command %q", args[1:])
}

// sync makes the server's groups equal to the files, and returns the number of changes by kind.
func sync(ctx context.Context, c *client.MimirClient, files []string) (map[string]int, error) {
	want, err := rules.ParseFiles(rules.MimirBackend, files, model.UTF8Validation, parser.NewParser(parser.Options{}), log.NewNopLogger())
	if err != nil {
		return nil, err
	}
	have, err := c.ListRules(ctx, "")
	if err != nil {
		return nil, err
	}
	for name := range have {
		if _, ok := want[name]; !ok {
			want[name] = rules.RuleNamespace{Namespace: name}
		}
	}
	counts := map[string]int{}
	for name, wanted := range want {
		change := rules.CompareNamespaces(rules.RuleNamespace{Namespace: name, Groups: have[name]}, wanted)
		for _, op := range change.ToOperations() {
			if op.State == rules.Deleted {
				err = c.DeleteRuleGroup(ctx, name, op.RuleGroup.Name)
			} else {
				err = c.CreateRuleGroup(ctx, name, op.RuleGroup)
			}
			if err != nil {
				return nil, err
			}
			counts[op.State.String()]++
		}
	}
	return counts, nil
}

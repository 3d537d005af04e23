// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/deucaliondb/deucalion/test/framework"
)

// A buildStep builds something that jobs need. Steps with the same key run only once.
type buildStep struct {
	key, name string
	run       func() error
}

// prepare builds everything that the jobs need, so that no compiler runs beside them.
func (r *runner) prepare(ctx context.Context, jobs []job) error {
	var programs, tests []buildStep
	for _, j := range jobs {
		for _, p := range j.programs {
			programs = append(programs, buildStep{p.Name, "program " + p.Name, func() error {
				_, err := p.Build(ctx)
				return err
			}})
		}
		for _, script := range j.setup {
			programs = append(programs, buildCommand(ctx, script, "sh", "-c", script))
		}
		if j.command == nil {
			tests = append(tests, buildCommand(ctx, "tests of "+j.name, j.compileCommand(r.root)...))
		}
	}
	// A program may need the previous one. Once they are built, the tests mostly need the linker, which
	// uses one core.
	if err := r.build(programs, 1); err != nil {
		return err
	}
	return r.build(tests, 2)
}

func buildCommand(ctx context.Context, name string, args ...string) buildStep {
	return buildStep{strings.Join(args, " "), name, func() error {
		var out strings.Builder
		if _, err := execute(ctx, args, ".", append(os.Environ(), framework.CompilerEnv), jobTimeout, &out); err != nil {
			return fmt.Errorf("%s%s: %w", &out, name, err)
		}
		return nil
	}}
}

// build runs the steps that have not run yet, in order and up to parallel at once, until one fails.
func (r *runner) build(steps []buildStep, parallel int) error {
	running, failed := errgroup.WithContext(context.Background())
	running.SetLimit(parallel)
	built := slices.Clone(r.built)
	for _, s := range steps {
		if slices.Contains(built, s.key) {
			continue
		}
		built = append(built, s.key)
		running.Go(func() error {
			if failed.Err() != nil {
				return nil
			}
			start := time.Now()
			if err := s.run(); err != nil {
				return err
			}
			r.printf("built %-22s %4.0f s\n", s.name, time.Since(start).Seconds())
			return nil
		})
	}
	if err := running.Wait(); err != nil {
		return err
	}
	r.built = built
	return nil
}

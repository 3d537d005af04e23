// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package provision

// The code in apply*.go brings the files of a cluster directory to its machines.
//
// It first checks all machines. If one has anything that may be newer than the directory, it changes
// none. A machine that is unreachable does not hold up the others, because a leaked password must be
// revoked while a node is down. The run then fails, and the nodes report the difference.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path"
	"slices"
	"strings"

	"github.com/deucaliondb/deucalion/cluster/config/nodefiles"
)

// ApplyOptions holds the arguments of "deucalion apply".
type ApplyOptions struct {
	// Update brings the directory up to date. It must add the given generations to its predecessors.
	Update func(supersede []nodefiles.Generation) (*Result, error)
	Run    Runner
	Out    io.Writer
	// Package is the path of the Debian package for the nodes that lack one. With Reinstall, all get it.
	Package   string
	Reinstall bool
	// NoStart names the new nodes that stay stopped.
	NoStart       []string
	Force, DryRun bool
}

// ApplyResult says how far a run has come.
type ApplyResult struct {
	Directory *Result
	// Reached lists the nodes that have the files and should be running, and Started the new ones.
	Reached, Started []string
	// Restart lists the nodes that have got new flags.
	Restart []string
	// Missed has the error of each machine that lacks the files.
	Missed map[string]error
}

// MissedError returns an error that names the machines that lack the files, or nil.
func (r *ApplyResult) MissedError() error {
	if len(r.Missed) == 0 {
		return nil
	}
	text := "not all machines have the files; run the command again once you have removed the cause"
	for _, machine := range slices.Sorted(maps.Keys(r.Missed)) {
		text += fmt.Sprintf("\n  %s: %s", machine, r.Missed[machine])
	}
	return errors.New(text)
}

type run struct {
	ApplyOptions
	ApplyResult

	changes []change
}

// Apply applies the directory. An error means that no machine has changed.
func Apply(ctx context.Context, o ApplyOptions) (_ *ApplyResult, err error) {
	r := &run{ApplyOptions: o, ApplyResult: ApplyResult{Missed: map[string]error{}}}
	if r.Directory, err = o.Update(nil); err != nil {
		return nil, err
	}
	others := without(o.NoStart, r.Directory.Nodes)
	if len(others) > 0 {
		return nil, fmt.Errorf("--no-start: %s is not one of the nodes %s", others[0], strings.Join(r.Directory.Nodes, ", "))
	}
	r.inspectAll(ctx)
	if err := context.Cause(ctx); err != nil {
		return nil, err
	}
	r.printPlan()
	if err := r.check(); err != nil {
		return nil, err
	}
	if o.DryRun {
		return &r.ApplyResult, nil
	}
	if err := r.supersede(); err != nil {
		return nil, err
	}
	for _, c := range r.changes {
		if err := r.install(ctx, c); err != nil {
			r.Missed[c.String()] = err
		}
	}
	return &r.ApplyResult, nil
}

// inspectAll goes through the machines in turn, because ssh may ask about each host key.
func (r *run) inspectAll(ctx context.Context) {
	d := r.Directory
	for _, node := range d.Nodes {
		have, err := inspect(ctx, r.Run, node, nodeProgram)
		r.add(change{machine: node, program: nodeProgram, have: have}, err)
	}
	if d.Balancer == "" || d.BalancerProgram == NoProgram {
		return
	}
	var hosts []string
	for _, node := range d.Nodes {
		if d.FullNames[node] != "" {
			hosts = append(hosts, node, d.FullNames[node])
		}
	}
	c := change{machine: d.Balancer, program: cmp.Or(d.BalancerProgram, HAProxy)}
	var err error
	c.have, err = inspect(ctx, r.Run, c.machine, c.program, hosts...)
	if err == nil && d.BalancerProgram == "" {
		c, err = r.detectBalancer(ctx, c, hosts)
	}
	r.add(c, err)
}

func (r *run) add(c change, inspectErr error) {
	c.want = r.folderOf(c)
	c.ownsAllFiles = c.have.isFromInitWithoutManifest(r.Directory.Generations)
	switch {
	case inspectErr != nil:
		r.Missed[c.String()] = inspectErr
	case len(c.want.Files) == 0:
		r.Missed[c.String()] = errors.New("the directory has no files for this program; see the note above")
	default:
		r.changes = append(r.changes, c)
	}
}

func (r *run) folderOf(c change) Folder {
	if c.isNode() {
		return r.Directory.Folders[c.machine]
	}
	return r.Directory.Folders[path.Join(c.machine, c.program)]
}

func (r *run) installsPackage(c change) bool {
	return c.isNode() && (r.Reinstall || !c.have.hasProgram)
}

// action returns the last argument of InstallFiles.
func (r *run) action(c change) string {
	switch {
	case c.isNew() && !slices.Contains(r.NoStart, c.machine):
		return "start"
	case !c.isNode() && (c.changesFiles() || !c.have.hasProgram):
		return c.program
	}
	return "none"
}

func (r *run) printPlan() {
	for _, c := range r.changes {
		var lines []string
		if r.installsPackage(c) || !c.have.hasProgram {
			lines = append(lines, "install the package "+c.program)
		}
		lines = append(lines, c.describe()...)
		switch r.action(c) {
		case "start":
			lines = append(lines, "start the node")
		case c.program:
			lines = append(lines, "reload "+c.program)
		}
		if len(lines) == 0 {
			fmt.Fprintf(r.Out, "%s: no file changes\n", c)
		} else {
			fmt.Fprintf(r.Out, "%s:\n  %s\n", c, strings.Join(lines, "\n  "))
		}
	}
	for _, machine := range slices.Sorted(maps.Keys(r.Missed)) {
		fmt.Fprintf(r.Out, "%s: cannot be checked\n", machine)
	}
}

// check returns an error if the run must not begin.
func (r *run) check() error {
	if slices.ContainsFunc(r.changes, r.installsPackage) {
		if _, err := os.Stat(r.Package); err != nil {
			return fmt.Errorf("nothing was changed, because a node needs the package; name it with --package, or install it there yourself: %w", err)
		}
	}
	var objections []string
	for _, c := range r.changes {
		if err := cmp.Or(c.objection(r.Directory.Generations), r.checkNames(c)); err != nil {
			objections = append(objections, fmt.Sprintf("%s: %s.", c, err))
		}
	}
	missesNode := slices.ContainsFunc(r.Directory.Nodes, func(node string) bool { return r.Missed[node] != nil })
	if missesNode && slices.ContainsFunc(r.changes, change.changesKey) {
		objections = append(objections, "The cluster key changes, and a node that misses a step of the rotation is cut off. Run the command again when all nodes are reachable.")
	}
	if len(objections) == 0 || r.Force {
		return nil
	}
	return fmt.Errorf("nothing was changed.\n  %s\nIf you are sure that this directory is right, add --force", strings.Join(objections, "\n  "))
}

// checkNames returns an error if a full name from this machine's DNS means nothing to the balancer.
func (r *run) checkNames(c change) error {
	for _, node := range r.Directory.Nodes {
		full := r.Directory.FullNames[node]
		if c.have.resolves[node] && !c.have.resolves[full] {
			return fmt.Errorf("it resolves %s, but not %s, which its files name. Add that name to its DNS or /etc/hosts, "+
				"or correct full_names in operator/init.json", node, full)
		}
	}
	return nil
}

// supersede makes the generations that a forced run replaces predecessors of the directory, so that
// the new generation has the highest number.
func (r *run) supersede() (err error) {
	var unknown []nodefiles.Generation
	for _, c := range r.changes {
		unknown = append(unknown, c.unknownGenerations(r.Directory.Generations)...)
	}
	if len(unknown) == 0 {
		return nil
	}
	if r.Directory, err = r.Update(unknown); err != nil {
		return err
	}
	for i, c := range r.changes {
		r.changes[i].want = r.folderOf(c)
	}
	return nil
}

func (r *run) install(ctx context.Context, c change) error {
	if r.installsPackage(c) {
		fmt.Fprintf(r.Out, "Installing the package on %s\n", c)
		if err := r.installPackage(ctx, c.machine); err != nil {
			return err
		}
	}
	action := r.action(c)
	if c.changesFiles() || c.changesManifest() || action != "none" {
		archive, err := c.archive()
		if err != nil {
			return err
		}
		if _, err := r.Run(ctx, c.machine, InstallFiles, archive, directoryOf(c.program), ownerOf(c.program), c.have.state, action); err != nil {
			return err
		}
	}
	if !c.isNode() || slices.Contains(r.NoStart, c.machine) {
		return nil
	}
	r.Reached = append(r.Reached, c.machine)
	if c.isNew() {
		r.Started = append(r.Started, c.machine)
	} else if c.needsRestart() {
		r.Restart = append(r.Restart, c.machine)
	}
	return nil
}

func (r *run) installPackage(ctx context.Context, machine string) error {
	f, err := os.Open(r.Package)
	if err != nil {
		return err
	}
	defer f.Close()
	_, err = r.Run(ctx, machine, InstallPackage, f)
	return err
}

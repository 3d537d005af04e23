// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package provision writes the cluster directory of "deucalion init", and brings its files to the
// machines for "deucalion apply" (apply*.go), through ssh (remote.go). The directory has the
// operator's files in operator/, and one directory for each machine, which is derived from them.
//
// Update first plans all files in memory, so an error in its input changes nothing. It then creates
// the missing originals (secrets, and files for the operator to edit), records the machines, and
// writes the derived files. An original is never replaced, and nothing is derived from it before
// the record exists. So an interrupted run can be repeated, and an original that is missing
// although the record exists has been lost, and must not be generated again. Last, it gives
// the machines' directories a new generation if any of their files has changed.
package provision

import (
	"path/filepath"
	"time"

	"github.com/deucaliondb/deucalion/cluster/config/nodefiles"
)

const (
	operatorDir = "operator"
	// nodeConfigDir is the path of a node's directory on its machine.
	nodeConfigDir = nodefiles.NodeDir + "/"
)

// Options holds the arguments of "deucalion init".
type Options struct {
	Dir string
	// Add and Remove name machines. Adding a node again has no effect.
	Add, Remove []string
	// These replace the recorded values, unless they are nil.
	Balancer, BalancerProgram, Backup *string
	DNSNames                          []string
	// Supersede lists generations of other copies of the directory, which become predecessors.
	Supersede []nodefiles.Generation
	// Renew renews the certificates of the machines even if they are not due.
	Renew bool
	Now   time.Time
	// ReadFlags returns the flags in an argument file, each as --name or --name=value.
	ReadFlags func(file string) ([]string, error)
	// CheckFlags returns an error if the server would reject args.
	CheckFlags func(args []string) error
	// FullNames is like the function of that name. It may be nil.
	FullNames func(names []string) map[string]string
}

// Result tells the operator what Update has done, and what is left to do.
type Result struct {
	// Created is set if the directory is that of a new cluster.
	Created bool
	Nodes   []string
	// BalancerProgram is empty if the operator has not chosen one.
	Balancer, BalancerProgram string
	// URL is the address for clients.
	URL string
	// NodeURLs and FullNames are by machine. The latter has only those whose name is not the full one.
	NodeURLs, FullNames map[string]string
	// Generation is the current one, and the last of Generations.
	Generation  nodefiles.Generation
	Generations []nodefiles.Generation
	// Folders holds the files of each node, and those of each program of the load balancer, by their
	// path in the directory.
	Folders map[string]Folder
	// Changed lists the directories in which a file has changed, relative to Options.Dir.
	Changed []string
	// These are set if operator/config or operator/env has changed.
	Push, EnvChanged bool
	Notes            []string
}

// Update creates or updates the directory of a cluster.
func Update(o Options) (*Result, error) {
	if err := checkArguments(o); err != nil {
		return nil, err
	}
	dir, err := filepath.Abs(o.Dir)
	if err != nil {
		return nil, err
	}
	unlock, err := lock(dir)
	if err != nil {
		return nil, err
	}
	defer unlock()
	p, err := newPlan(dir, o)
	if err != nil {
		return nil, err
	}
	if err := p.write(); err != nil {
		return nil, err
	}
	return &p.result, nil
}

func newPlan(dir string, o Options) (*plan, error) {
	before, err := loadRecord(dir, o)
	if err != nil {
		return nil, err
	}
	cluster, err := before.apply(dir, o)
	if err != nil {
		return nil, err
	}
	p := &plan{dir: dir, options: o, before: before, cluster: cluster}
	p.result = Result{Created: len(before.Nodes) == 0, Nodes: cluster.Nodes, Balancer: cluster.Balancer, BalancerProgram: cluster.BalancerProgram}
	// Each step may use the results of the earlier ones.
	for _, step := range []func() error{
		p.readExtraFlags, p.planFullNames, p.planClusterKey, p.planCertificates, p.planUsers, p.planMonitoring,
		p.planFlags, p.planBackup, p.planBalancer, p.planOperator,
	} {
		if err := step(); err != nil {
			return nil, err
		}
	}
	p.noteMembership()
	return p, nil
}

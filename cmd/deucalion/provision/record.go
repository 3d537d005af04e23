// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package provision

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/deucaliondb/deucalion/internal/durable"
)

const (
	recordFile    = operatorDir + "/init.json"
	recordVersion = 1
)

// record holds the machines and options that later runs remember.
type record struct {
	Version int      `json:"version"`
	Nodes   []string `json:"nodes"`
	// Founders are the nodes of the first run that have not been removed since.
	Founders []string `json:"founders"`
	Balancer string   `json:"balancer,omitempty"`
	// BalancerProgram is HAProxy, Nginx, NoProgram, or empty if the operator has not chosen one.
	BalancerProgram string `json:"balancer_program,omitempty"`
	// DNSNames are in the certificates of all machines.
	DNSNames []string `json:"dns_names,omitempty"`
	// FullNames maps the machines that were named without their domain to their full names.
	FullNames map[string]string `json:"full_names,omitempty"`
	// BackupDir is a directory on the nodes, and BackupFile an object storage configuration on this
	// machine. At most one is set. A relative path starts at the cluster directory.
	BackupDir  string `json:"backup_dir,omitempty"`
	BackupFile string `json:"backup_file,omitempty"`
	// Certificates holds a checksum of each machine's certificate, which shows when the operator has
	// supplied another one.
	Certificates map[string]string `json:"certificate_checksums"`
}

// loadRecord returns the record in dir, or an empty one if a new cluster may be created there.
func loadRecord(dir string, o Options) (record, error) {
	name := filepath.Join(dir, recordFile)
	text, err := readText(name)
	if errors.Is(err, fs.ErrNotExist) {
		return record{}, checkNewDir(dir, o)
	}
	if err != nil {
		return record{}, err
	}
	var r record
	err = json.Unmarshal(text, &r)
	if err == nil && r.Version > recordVersion {
		return record{}, fmt.Errorf("%s was written by a newer version of deucalion; use that version", name)
	}
	if err == nil && len(r.Nodes) == 0 {
		err = errors.New("it lists no nodes")
	}
	for _, machine := range r.machines() {
		err = cmp.Or(err, checkName(machine))
	}
	for _, name := range slices.Concat(r.DNSNames, slices.Collect(maps.Values(r.FullNames))) {
		err = cmp.Or(err, checkDNSName(name))
	}
	if err != nil {
		return record{}, fmt.Errorf("%s is corrupt; restore it from a backup of the directory: %w", name, err)
	}
	return r, nil
}

// checkNewDir returns an error if dir holds anything but the input for a new cluster: files in
// operator/, and certificates for the machines.
func checkNewDir(dir string, o Options) error {
	for parent := filepath.Dir(dir); parent != filepath.Dir(parent); parent = filepath.Dir(parent) {
		if exists(filepath.Join(parent, recordFile)) {
			return fmt.Errorf("%s is inside the directory of a cluster; pass %s as the first argument", dir, parent)
		}
	}
	if exists(filepath.Join(dir, envFile)) {
		return fmt.Errorf("%s is missing, although the directory belongs to a cluster; restore the file from a backup of the directory, "+
			"or copy the other files of operator/ except env, and any certificates that you supplied, to a new directory, "+
			"and run deucalion init there with all machines and options",
			filepath.Join(dir, recordFile))
	}
	if len(o.Add) == 0 || len(o.Remove) > 0 {
		return fmt.Errorf("%s is not the directory of a cluster, because it has no %s; check the path, "+
			"or name the nodes of a new cluster: deucalion init DIR node1 node2 node3", dir, recordFile)
	}
	allowed := []string{operatorDir, "lost+found", ".git", ".DS_Store"}
	machines := slices.Clone(o.Add)
	if o.Balancer != nil && *o.Balancer != "" {
		machines = append(machines, *o.Balancer)
	}
	foreign, err := otherEntry(dir, slices.Concat(allowed, machines)...)
	for _, machine := range machines {
		if foreign == "" && err == nil {
			foreign, err = otherEntry(filepath.Join(dir, machine), certificateFile, keyFile)
		}
	}
	if foreign != "" {
		return fmt.Errorf("%s has no %s, but is not empty (it contains %s); pass the directory of your cluster, "+
			"or a new directory for a new cluster", dir, recordFile, foreign)
	}
	return err
}

// otherEntry returns the path of an entry of dir that is not allowed, or "" if there is none.
func otherEntry(dir string, allowed ...string) (string, error) {
	entries, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	}
	for _, entry := range entries {
		// An interrupted run may have left a temporary file.
		if !slices.Contains(allowed, entry.Name()) && !strings.HasSuffix(entry.Name(), durable.TmpSuffix) {
			return filepath.Join(dir, entry.Name()), nil
		}
	}
	return "", err
}

// apply returns the record after the changes in o.
func (r record) apply(dir string, o Options) (record, error) {
	next := r
	next.Version = recordVersion
	for _, name := range o.Remove {
		// The directory of a removed machine stays, which shows that the command is only repeated.
		if !slices.Contains(r.machines(), name) && !exists(filepath.Join(dir, name, certificateFile)) {
			return r, fmt.Errorf("--remove: %s is not one of the machines %s", name, strings.Join(r.machines(), ", "))
		}
		if name == r.Balancer {
			next.Balancer = ""
		}
	}
	removed := func(name string) bool { return slices.Contains(o.Remove, name) }
	next.Nodes = slices.DeleteFunc(slices.Clone(r.Nodes), removed)
	next.Founders = slices.DeleteFunc(slices.Clone(r.Founders), removed)
	if len(r.Nodes) > 0 && len(next.Nodes) == 0 {
		return r, errors.New("--remove would leave none of the current nodes; add the new nodes first, and let them join the cluster")
	}
	for _, name := range o.Add {
		if !slices.Contains(next.Nodes, name) {
			next.Nodes = append(next.Nodes, name)
		}
	}
	if len(r.Nodes) == 0 {
		next.Founders = next.Nodes
	}
	if o.Balancer != nil {
		next.Balancer = *o.Balancer
	}
	if o.BalancerProgram != nil {
		next.BalancerProgram = *o.BalancerProgram
	}
	if o.DNSNames != nil {
		next.DNSNames = slices.DeleteFunc(slices.Clone(o.DNSNames), func(name string) bool { return name == "" })
	}
	if o.Backup == nil {
		return next, nil
	}
	var err error
	next.BackupDir, next.BackupFile, err = parseBackup(dir, *o.Backup)
	return next, err
}

// fullName returns the name by which the load balancer finds a machine.
func (r record) fullName(machine string) string { return cmp.Or(r.FullNames[machine], machine) }

// machines returns the nodes and the load balancer, without duplicates.
func (r record) machines() []string {
	if r.Balancer == "" || slices.Contains(r.Nodes, r.Balancer) {
		return r.Nodes
	}
	return append(slices.Clone(r.Nodes), r.Balancer)
}

func (r record) balancerPort() string {
	if slices.Contains(r.Nodes, r.Balancer) {
		return sharedBalancerPort
	}
	return httpPort
}

// clientAddress returns the address of the load balancer, or else that of the given node.
func (r record) clientAddress(node string) string {
	if r.Balancer == "" {
		return httpAddress(node)
	}
	return net.JoinHostPort(r.Balancer, r.balancerPort())
}

// noteMembership points out the consequences of the list of machines.
func (p *plan) noteMembership() {
	for _, machine := range p.before.machines() {
		switch {
		case slices.Contains(p.cluster.machines(), machine):
		case slices.Contains(p.before.Nodes, machine):
			p.notef("%s/ is no longer updated, and you can delete it. If the node has joined the cluster, it stays a member until you run: deucalion remove-peer --id=%s",
				machine, NodeID(machine))
		default:
			p.notef("%s/ is no longer updated, and you can delete it.", machine)
		}
	}
	addsNode := slices.ContainsFunc(p.cluster.Nodes, func(node string) bool { return !slices.Contains(p.before.Nodes, node) })
	// A list that repeats some of the nodes was probably meant to be complete.
	isListed := func(node string) bool { return slices.Contains(p.options.Add, node) }
	omitted := slices.DeleteFunc(slices.Clone(p.cluster.Nodes), isListed)
	if len(omitted) > 0 && slices.ContainsFunc(p.before.Nodes, isListed) && addsNode {
		p.notef("The nodes of earlier runs stay, including %s. To drop one, run the command again with --remove=%s.", strings.Join(omitted, ", "), omitted[0])
	}
	count := len(p.cluster.Nodes)
	if count != len(p.before.Nodes) && count%2 == 0 {
		p.notef("%d nodes tolerate no more failures than %d. Prefer an odd number.", count, count-1)
	}
	if p.cluster.balancerPort() == sharedBalancerPort && p.before.balancerPort() != sharedBalancerPort {
		p.notef("The load balancer listens on port %s, because node %s uses %s. It fails together with that node's machine.",
			sharedBalancerPort, p.cluster.Balancer, httpPort)
	}
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package provision

import (
	"context"
	"errors"
	"strings"

	"github.com/deucaliondb/deucalion/cluster/config/nodefiles"
	"github.com/deucaliondb/deucalion/internal/textfile"
)

// installation is what Inspect has found in one directory of a machine.
type installation struct {
	hasProgram bool
	// state lets InstallFiles notice that another run has come first.
	state string
	// manifest is that of the last finished run, and next that of an interrupted one. Either may be zero.
	manifest, next nodefiles.Manifest
	// corrupt is set if a manifest cannot be parsed.
	corrupt   bool
	checksums map[string]string
	// misowned lists the files that the service may be unable to read, as after a copy with sudo.
	misowned    map[string]bool
	flags, keys []string // The lines of a node's argument file and key file.
	resolves    map[string]bool
	// packaged lists the files that are still as the distribution's package has them.
	packaged []string
	// isGenerated is set if a load balancer's configuration is as "deucalion init" has written it.
	isGenerated bool
}

func directoryOf(program string) string { return "/etc/" + program }

func ownerOf(program string) string {
	if program == nodeProgram {
		return program
	}
	return "root"
}

func inspect(ctx context.Context, run Runner, machine, program string, hosts ...string) (installation, error) {
	out, err := run(ctx, machine, Inspect, nil, append([]string{directoryOf(program), ownerOf(program), program}, hosts...)...)
	if err != nil {
		return installation{}, err
	}
	values := map[string][]string{}
	for line := range strings.Lines(out) {
		keyword, value, _ := strings.Cut(line, " ")
		value, _ = textfile.DecodePlain([]byte(value)) // The checksums reveal a corrupt file.
		value = strings.TrimSpace(value)
		if value != "" && value[0] != '#' {
			values[keyword] = append(values[keyword], value)
		}
	}
	if len(values["state"]) != 1 || len(values["end"]) == 0 {
		return installation{}, errors.New("ssh did not run the check; see whether \"ssh " + machine + " sudo id\" works")
	}
	found := installation{
		hasProgram: len(values["installed"]) > 0, state: values["state"][0], flags: values["flag"], keys: values["key"],
		packaged: values["packaged"], isGenerated: len(values["generated"]) > 0,
		checksums: map[string]string{}, misowned: map[string]bool{}, resolves: map[string]bool{},
	}
	for _, line := range values["file"] {
		sum, name, _ := strings.Cut(line, "  ./")
		found.checksums[name] = sum
	}
	for _, name := range values["misowned"] {
		found.misowned[strings.TrimPrefix(name, "./")] = true
	}
	for _, host := range values["resolves"] {
		found.resolves[host] = true
	}
	for keyword, m := range map[string]*nodefiles.Manifest{"manifest": &found.manifest, "next": &found.next} {
		if len(values[keyword]) > 0 {
			*m, err = nodefiles.ParseManifest([]byte(strings.Join(values[keyword], "\n")))
			found.corrupt = found.corrupt || err != nil
		}
	}
	return found, nil
}

// isConfiguredNode reports whether the directory has more than the package puts there.
func (i installation) isConfiguredNode() bool { return len(i.flags) > 0 || len(i.keys) > 0 }

// generations returns those whose files the directory has.
func (i installation) generations() (all []nodefiles.Generation) {
	for _, m := range []nodefiles.Manifest{i.manifest, i.next} {
		if m.Generation != "" {
			all = append(all, m.Generation)
		}
	}
	if len(all) == 0 {
		return i.impliedGenerations()
	}
	return all
}

func nodeIDIn(flags []string) string {
	for _, flag := range flags {
		if id, ok := strings.CutPrefix(flag, "--node.id="); ok {
			return id
		}
	}
	return ""
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package provision

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"net/url"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/deucaliondb/deucalion/cluster/config/nodefiles"
)

const (
	extraArgsFile = operatorDir + "/extra.args"
	argsFile      = nodefiles.ArgsFile

	peerFlag   = "cluster.peer"
	expectFlag = "cluster.bootstrap-expect"
)

const initialExtraArgs = `# Your flags for all nodes, one per line. After a change, run "deucalion apply" with the cluster
# directory, and then "deucalion restart".
#
# If a flag names a file in /etc/deucalion, put that file beside this one, and all nodes get a copy.
#
#--objstore.config-file=/etc/deucalion/bucket.yml
`

// reservedFlags maps the flags that extra.args must not set to the reason.
var reservedFlags = map[string]string{
	"node.id":                   "each node gets its own",
	"cluster.advertise-address": "the nodes cannot share an address",
	"cluster.key-file":          "the nodes use " + operatorDir + "/" + clusterKeyFile,
	"web.config.file":           "the file is derived from " + rolesFile,
	"web.roles.file":            "the file is derived from " + rolesFile,
	"config.file":               "the systemd unit sets it",
	"storage.tsdb.path":         "the systemd unit sets it from DEUCALION_DATA",
}

// fixedPorts maps the flags with a listen address to the port that all other files assume.
var fixedPorts = map[string]string{"web.listen-address": httpPort, "cluster.listen-address": clusterPort}

func flagName(arg string) string {
	name, _, _ := strings.Cut(strings.TrimPrefix(arg, "--"), "=")
	return strings.TrimPrefix(name, "no-")
}

// flagValue returns the value of the first flag with the given name, or "".
func flagValue(args []string, name string) string {
	for _, arg := range args {
		if value, ok := strings.CutPrefix(arg, "--"+name+"="); ok {
			return value
		}
	}
	return ""
}

func (p *plan) readExtraFlags() (err error) {
	p.extraText, err = p.original(extraArgsFile, initialExtraArgs, plainMode,
		"restore it from the end of a node's "+argsFile+", or create it empty if you had no flags in it")
	if err != nil {
		return err
	}
	if exists(p.path(extraArgsFile)) {
		if p.extra, err = p.options.ReadFlags(p.path(extraArgsFile)); err != nil {
			return err
		}
	}
	p.prefix, err = routePrefix(p.extra)
	if err := errors.Join(err, checkExtraFlags(p.extra)); err != nil {
		return fmt.Errorf("%s: %w", p.path(extraArgsFile), err)
	}
	return nil
}

func (p *plan) planFlags() error {
	extra := p.extra
	var extraFile []string
	if exists(p.path(extraArgsFile)) {
		extraFile = []string{"@" + p.path(extraArgsFile)}
	}
	p.result.URL = "https://" + p.cluster.clientAddress(p.cluster.Nodes[0]) + p.prefix
	for _, node := range p.cluster.Nodes {
		// The server rejects most flags if they are repeated, so those of the operator replace ours.
		own := slices.DeleteFunc(p.nodeFlags(node), func(arg string) bool {
			name := flagName(arg)
			return name != peerFlag && slices.ContainsFunc(extra, func(other string) bool { return flagName(other) == name })
		})
		if err := p.options.CheckFlags(slices.Concat(own, extraFile)); err != nil {
			return fmt.Errorf("a node would not start with the flags in %s: %w", extraArgsFile, err)
		}
		body := formatArgs(own) + "\n# From " + extraArgsFile + ":\n" + withoutComments(p.extraText)
		if err := p.generate(path.Join(node, argsFile), body, plainMode); err != nil {
			return err
		}
	}
	return p.planNamedFiles(extra)
}

func withoutComments(text []byte) string {
	var kept strings.Builder
	for _, line := range contentLines(text) {
		kept.WriteString(line + "\n")
	}
	return kept.String()
}

func checkExtraFlags(args []string) error {
	for _, arg := range args {
		name := flagName(arg)
		reason, port := reservedFlags[name], fixedPorts[name]
		if reason != "" {
			return fmt.Errorf("remove --%s, because %s", name, reason)
		}
		if port != "" && !strings.HasSuffix(flagValue(args, name), ":"+port) {
			return fmt.Errorf("--%s must keep port %s, because the other nodes and the load balancer connect to it", name, port)
		}
	}
	return nil
}

// routePrefix returns the path under which a server with the given flags serves.
func routePrefix(args []string) (string, error) {
	external, err := url.Parse(flagValue(args, "web.external-url"))
	if err != nil {
		return "", errors.New("--web.external-url is not a URL")
	}
	prefix := strings.Trim(cmp.Or(flagValue(args, "web.route-prefix"), external.Path), "/")
	if prefix == "" {
		return "", nil
	}
	if !plainPath.MatchString(prefix) {
		return "", fmt.Errorf("the load balancers cannot use the path prefix %q; use only letters, digits and _ . / -", prefix)
	}
	return "/" + prefix, nil
}

var plainPath = regexp.MustCompile(`^[A-Za-z0-9_./-]+$`)

func (p *plan) nodeFlags(node string) []string {
	args := []string{
		"--node.id=" + NodeID(node),
		"--cluster.key-file=" + nodeConfigDir + clusterKeyFile,
		"--config.source=cluster",
		"--web.config.file=" + nodeConfigDir + webFile,
		"--web.roles.file=" + nodeConfigDir + path.Base(rolesFile),
		"--web.external-url=https://" + p.cluster.clientAddress(node) + p.prefix,
		"--web.public-health-checks",
		"--web.enable-admin-api",
		"--web.enable-lifecycle",
		"--web.enable-remote-write-receiver",
	}
	// The web UI links to the advertised address, which must then match the certificate. A name is
	// not advertised, because every connection between the nodes would depend on DNS.
	if net.ParseIP(node) != nil {
		args = append(args, "--cluster.advertise-address="+net.JoinHostPort(node, clusterPort))
	}
	if p.cluster.hasBackup() {
		args = append(args, "--backup.interval="+backupInterval)
	}
	return append(args, joinFlags(p.cluster.Nodes, len(p.cluster.Founders) > 0)...)
}

// joinFlags returns the flags with which an empty node finds or forms its cluster.
//
// A new cluster forms only if all nodes are empty, so added nodes cannot form one among themselves.
// That requires one node of the first run among them. Otherwise all nodes may be added ones that
// have yet to join, so they only wait to be added.
func joinFlags(nodes []string, hasFounder bool) (args []string) {
	if len(nodes) == 1 && hasFounder {
		return nil // A node without peers forms its cluster at once.
	}
	for _, node := range nodes {
		args = append(args, "--"+peerFlag+"="+net.JoinHostPort(node, clusterPort))
	}
	switch {
	case hasFounder:
		args = append(args, "--"+expectFlag+"="+strconv.Itoa(len(nodes)))
	case len(nodes) == 1:
		// With the default of 1, a node whose only peer is its own IP address would form a cluster.
		args = append(args, "--"+expectFlag+"=2")
	}
	return args
}

func formatArgs(args []string) string { return strings.Join(args, "\n") + "\n" }

// planNamedFiles copies the files in /etc/deucalion that the operator's flags name from operator/.
func (p *plan) planNamedFiles(extra []string) error {
	for _, arg := range extra {
		_, value, _ := strings.Cut(arg, "=")
		name, ok := strings.CutPrefix(path.Clean(value), nodeConfigDir)
		if !ok {
			continue
		}
		source := path.Join(operatorDir, name)
		planned := slices.ContainsFunc(p.derived, func(f file) bool { return f.name == path.Join(p.cluster.Nodes[0], name) })
		if planned || source == caKeyFile || slices.Contains([]string{certificateFile, keyFile, backupArgsFile, backupHTTPFile, backupBucketFile, nodefiles.ManifestFile}, name) {
			return fmt.Errorf("%s: --%s names %s, which has another purpose; choose another name", p.path(extraArgsFile), flagName(arg), value)
		}
		content, err := os.ReadFile(p.path(source))
		if err == nil {
			p.putOnNodes(name, content, secretMode)
			continue
		}
		// A directory, or a file that differs between the nodes, is the operator's to put in place.
		for _, node := range p.cluster.Nodes {
			if !exists(filepath.Join(p.dir, node, name)) {
				return fmt.Errorf("%s: --%s names %s; put it at %s, or into the directory of each node: %w",
					p.path(extraArgsFile), flagName(arg), value, source, err)
			}
		}
	}
	return nil
}

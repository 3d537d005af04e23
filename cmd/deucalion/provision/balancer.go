// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package provision

import (
	"fmt"
	"path"
	"slices"
	"strconv"
	"strings"
)

// planBalancer derives the files for HAProxy and nginx from the shipped configurations.
func (p *plan) planBalancer() error {
	if p.cluster.Balancer == "" {
		return nil
	}
	pair := p.pairs[p.cluster.Balancer]
	chain := encodeCertificates(pair.chain...)

	dir := path.Join(p.cluster.Balancer, HAProxy)
	config, err := haproxyConfig(p.cluster, p.prefix)
	if err != nil {
		return err
	}
	p.put(path.Join(dir, "ca.pem"), p.trusted, plainMode)
	p.put(path.Join(dir, "listen.pem"), slices.Concat(chain, pair.keyPEM), secretMode)
	if err := p.generate(path.Join(dir, "haproxy.cfg"), config, plainMode); err != nil {
		return err
	}

	dir = path.Join(p.cluster.Balancer, Nginx)
	name := p.nameOfAllNodes()
	if name == "" && p.cluster.BalancerProgram == Nginx {
		return fmt.Errorf("nginx needs a name that is in the certificates of all nodes, such as %s; supply such certificates, or use --balancer-program=haproxy", sharedName)
	}
	if name == "" {
		p.notef("%s/ is not written or updated, because nginx needs a name that is in the certificates of all nodes, such as %s. HAProxy needs none.",
			dir, sharedName)
		return nil
	}
	if config, err = nginxConfig(p.cluster, p.prefix, name); err != nil {
		return err
	}
	p.put(path.Join(dir, "deucalion/ca.pem"), p.trusted, plainMode)
	p.put(path.Join(dir, "deucalion", certificateFile), chain, plainMode)
	p.put(path.Join(dir, "deucalion", keyFile), pair.keyPEM, secretMode)
	return p.generate(path.Join(dir, "conf.d/deucalion.conf"), config, plainMode)
}

// nameOfAllNodes returns a host name for which the certificates of all nodes are valid, or "".
func (p *plan) nameOfAllNodes() string {
	first := p.pairs[p.cluster.Nodes[0]].chain[0]
	for _, name := range slices.Concat([]string{sharedName}, first.DNSNames) {
		name = strings.ToLower(strings.Replace(name, "*", sharedName, 1))
		lacksName := func(node string) bool { return p.pairs[node].chain[0].VerifyHostname(name) != nil }
		if hostName.MatchString(name) && !slices.ContainsFunc(p.cluster.Nodes, lacksName) {
			return name
		}
	}
	return ""
}

func haproxyConfig(cluster record, prefix string) (string, error) {
	listen := ":" + cluster.balancerPort()
	if isIPv6(cluster.Balancer) {
		listen = "::" + listen
	}
	variables := []string{
		"DEUCALION_LISTEN " + listen,
		"DEUCALION_LISTEN_CERT /etc/haproxy/listen.pem",
		"DEUCALION_MONITORING :8404",
		"DEUCALION_NODE_CA /etc/haproxy/ca.pem",
	}
	if prefix != "" {
		variables = append(variables, "DEUCALION_PREFIX "+prefix)
	}
	// HAProxy reads its key before it drops the privileges.
	settings := "  user haproxy\n  group haproxy\n"
	for _, variable := range variables {
		settings += "  presetenv " + variable + "\n"
	}
	return derive("haproxy.cfg",
		edit{`(?s)# Load balancer for three nodes.*?\n#\n`, "# Load balancer for HAProxy 2.6 or newer. Variables in /etc/default/haproxy override presetenv.\n#\n"},
		edit{`(?m)^global\n`, "global\n" + settings},
		edit{`(?m)^.* srv_conn\(node[23]\).*\n`, ""},
		edit{`(?m)^(.* srv_conn)\(node1\)(.*)\(0\)\n`, cluster.forEachNode("${1}(ID)${2}(POSITION)\n")},
		edit{`nbsrv\(admin\) eq 3`, fmt.Sprintf("nbsrv(admin) eq %d", len(cluster.Nodes))},
		edit{`(?m)^  server (fallback:)?node[23] .*\n`, ""},
		edit{`(?m)^  server fallback:node1 .*\n`, cluster.forEachNode("  server fallback:ID ADDRESS backup no-check track islands/ID\n")},
		edit{`(?m)^  server node1 \S+ track .*\n`, cluster.forEachNode("  server ID ADDRESS track nodes/ID\n")},
		edit{`(?m)^  server node1 "\S+"\n`, cluster.forEachNode("  server ID ADDRESS\n")},
	)
}

func nginxConfig(cluster record, prefix, nameOfAllNodes string) (string, error) {
	listen := cluster.balancerPort()
	if isIPv6(cluster.Balancer) {
		listen = "[::]:" + listen
	}
	return derive("nginx.conf",
		edit{`(?s)# Load balancer for three nodes.*?\n#\n`, "# Load balancer for nginx 1.22 or newer.\n#\n"},
		edit{`(?m)^    server node[23]:.*\n`, ""},
		edit{`(?m)^    server node1:9090(.*)\n`, cluster.forEachNode("    server ADDRESS${1}\n")},
		edit{`(?m)^    # For TLS to .*\n(    # .*\n)*`, ""},
		edit{`listen 9090;`, "listen " + listen + " ssl;"},
		edit{`(set \$deucalion_prefix) "";`, `${1} "` + prefix + `";`},
		edit{`(set \$deucalion_scheme) http;`, "${1} https;"},
		edit{`#(ssl_|proxy_ssl_)`, "${1}"},
		edit{`proxy_ssl_name \S+;`, "proxy_ssl_name " + nameOfAllNodes + ";"},
	)
}

// forEachNode repeats line for each node, with the node's values in place of ID, ADDRESS and
// POSITION, which counts from 0.
func (r record) forEachNode(line string) string {
	var lines strings.Builder
	for i, node := range r.Nodes {
		values := strings.NewReplacer("ID", NodeID(node), "ADDRESS", httpAddress(r.fullName(node)), "POSITION", strconv.Itoa(i))
		lines.WriteString(values.Replace(line))
	}
	return lines.String()
}

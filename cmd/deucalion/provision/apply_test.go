// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build linux

package provision

import (
	"context"
	"errors"
	"io"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/crypto/bcrypt"

	"github.com/deucaliondb/deucalion/cluster/config/nodefiles"
	"github.com/deucaliondb/deucalion/cluster/transport"
)

func init() { HashCost = bcrypt.MinCost }

var nodes = []string{"node1", "node2", "node3"}

// fleet runs the real scripts on folders that stand for the machines. Their programs only log calls.
type fleet struct {
	*testing.T
	root, dir string // dir is the copy of the cluster directory in use.
	off       string // A machine that is unreachable.
	out       strings.Builder
}

func newFleet(t *testing.T) *fleet {
	s := &fleet{T: t, root: t.TempDir()}
	s.dir = s.path("cluster")
	s.write("bin/ssh", "#!/bin/sh\nMACHINE=$1 exec sh -c \"$2\"\n")
	s.write("bin/sudo", "#!/bin/sh\nexec \"$@\"\n")
	for _, program := range []string{"systemctl", "haproxy", "nginx", "deucalion", "apt-get"} {
		s.write("bin/"+program, "#!/bin/sh\necho \"$MACHINE: "+program+" $*\" >>'"+s.path("calls")+"'\n[ ! -e '"+s.path("fail")+"' ]\n")
	}
	s.write("bin/sync", "#!/bin/sh\n") // Other tests may keep the disk busy.
	t.Setenv("PATH", s.path("bin")+":"+os.Getenv("PATH"))
	s.init(Options{Add: nodes, Balancer: new("metrics")})
	return s
}

func newCluster(t *testing.T) *fleet {
	s := newFleet(t)
	s.mustApply(ApplyOptions{})
	s.calls()
	return s
}

func (s *fleet) path(name string) string { return filepath.Join(s.root, name) }

func (s *fleet) write(name, text string) {
	require.NoError(s, os.MkdirAll(filepath.Dir(s.path(name)), 0o755))
	require.NoError(s, os.WriteFile(s.path(name), []byte(text), 0o755))
}

func (s *fleet) read(name string) string {
	text, _ := os.ReadFile(s.path(name))
	return string(text)
}

func (s *fleet) shell(script string) {
	cmd := exec.CommandContext(s.Context(), "sh", "-ec", script)
	cmd.Dir = s.root
	out, err := cmd.CombinedOutput()
	require.NoError(s, err, "%s", out)
}

// calls returns and forgets the calls of the machines' programs.
func (s *fleet) calls() string {
	defer s.write("calls", "")
	return s.read("calls")
}

func (s *fleet) update(o Options) (*Result, error) {
	o.Dir, o.Now, o.CheckFlags = s.dir, time.Now(), func([]string) error { return nil }
	o.ReadFlags = func(file string) ([]string, error) {
		text, err := os.ReadFile(file)
		return contentLines(text), err
	}
	return Update(o)
}

func (s *fleet) init(o Options) {
	_, err := s.update(o)
	require.NoError(s, err)
}

func (s *fleet) run(ctx context.Context, machine string, script Script, stdin io.Reader, args ...string) (string, error) {
	if machine == s.off {
		return "", errors.New("no route to host")
	}
	if script != InstallPackage {
		me, err := user.Current()
		require.NoError(s, err)
		args[0], args[1] = s.path(machine+args[0]), me.Username
	}
	return SSH(ctx, machine, script, stdin, args...)
}

func (s *fleet) apply(o ApplyOptions) (*ApplyResult, error) {
	s.out.Reset()
	o.Run, o.Out = s.run, &s.out
	o.Update = func(g []nodefiles.Generation) (*Result, error) {
		return s.update(Options{Supersede: g})
	}
	return Apply(s.Context(), o)
}

// mustApply checks that all nodes have the generation of the directory afterwards.
func (s *fleet) mustApply(o ApplyOptions) *ApplyResult {
	s.Helper()
	r, err := s.apply(o)
	require.NoError(s, err)
	require.Empty(s, r.Missed)
	for _, node := range r.Directory.Nodes {
		require.Equal(s, nodefiles.Status{Generation: r.Directory.Generation}, s.status(node), node)
	}
	return r
}

func (s *fleet) status(node string) nodefiles.Status {
	return nodefiles.NewReporter(s.path(node + nodefiles.NodeDir)).Status()
}

// refuses checks that a run fails, and changes no machine.
func (s *fleet) refuses(want string) {
	s.Helper()
	const list = "find node* metrics -type f -exec cksum {} + | sort >"
	s.shell(list + "before")
	_, err := s.apply(ApplyOptions{})
	require.ErrorContains(s, err, want)
	s.shell(list + "after")
	require.Equal(s, s.read("before"), s.read("after"))
}

func TestInstallation(t *testing.T) {
	s := newFleet(t)
	_, err := s.apply(ApplyOptions{DryRun: true})
	require.NoError(t, err)
	require.Contains(t, s.out.String(), "start the node")
	require.NoDirExists(t, s.path("node1"))

	r := s.mustApply(ApplyOptions{NoStart: []string{"node1"}})
	require.Equal(t, nodes[1:], r.Started)
	require.Empty(t, r.Restart)
	require.Equal(t, "node2: systemctl enable --now deucalion\nnode3: systemctl enable --now deucalion\n"+
		"metrics: haproxy -c -f haproxy.cfg\nmetrics: systemctl is-active --quiet haproxy\n"+
		"metrics: systemctl restart haproxy\nmetrics: systemctl enable --now haproxy\n", s.calls())
	info, err := os.Stat(s.path("node1/etc/deucalion/node-key.pem"))
	require.NoError(t, err)
	require.EqualValues(t, 0o600, info.Mode())

	require.Empty(t, s.mustApply(ApplyOptions{}).Started)
	require.Empty(t, s.calls(), "a node may have been stopped on purpose")
}

func TestChangesAreShownAndReplaceByRenaming(t *testing.T) {
	s := newCluster(t)
	s.shell("ln node1/etc/deucalion/web.yml open; echo new >cluster/operator/grafana.password; echo x >'cluster/node2/a b'")
	old := s.read("open")
	require.Empty(t, s.mustApply(ApplyOptions{}).Restart)
	require.Contains(t, s.out.String(), "node2:\n  add a b\n  replace web.yml\n")
	require.Equal(t, old, s.read("open"), "a reader of the old file must not see a part of the new one")
	require.Empty(t, s.calls(), "the load balancer must keep its connections")

	s.shell("rm 'cluster/node2/a b'; echo --query.timeout=1m >cluster/operator/extra.args; echo x >node2/etc/deucalion/own")
	require.Equal(t, nodes, s.mustApply(ApplyOptions{}).Restart)
	require.Contains(t, s.out.String(), "remove a b\n  set the flags --query.timeout=1m\n")
	require.NoFileExists(t, s.path("node2/etc/deucalion/a b"))
	require.FileExists(t, s.path("node2/etc/deucalion/own"))

	s.init(Options{Add: []string{"node4"}})
	r := s.mustApply(ApplyOptions{})
	require.Equal(t, []string{"node4"}, r.Started)
	require.Empty(t, r.Restart, "a running member does not depend on its peers")
	require.Contains(t, s.calls(), "systemctl reload-or-restart haproxy")

	s.write("cluster/operator/extra.args", "--web.route-prefix=/prometheus")
	s.mustApply(ApplyOptions{})
	require.Contains(t, s.calls(), "systemctl restart haproxy")
}

func TestInspectIgnoresByteOrderMarkAndCRLF(t *testing.T) {
	s := newFleet(t)
	s.write("node1/etc/deucalion/deucalion.args", "\ufeff--node.id=node1\r\n# Comment\r\n--a")
	s.write("node1/etc/deucalion/cluster.key", "\ufeff# Comment\r\nkey\r\n")
	found, err := inspect(t.Context(), s.run, "node1", nodeProgram)
	require.NoError(t, err)
	require.Equal(t, []string{"--node.id=node1", "--a"}, found.flags)
	require.Equal(t, []string{"key"}, found.keys)
}

func TestMissedMachine(t *testing.T) {
	s := newCluster(t)
	s.off = "node2"
	s.write("cluster/operator/grafana.password", "new")
	r, err := s.apply(ApplyOptions{})
	require.NoError(t, err)
	require.ErrorContains(t, r.Missed["node2"], "no route")
	require.Equal(t, []string{"node1", "node3"}, r.Reached)
	require.Less(t, s.status("node2").Generation.Number(), s.status("node3").Generation.Number())

	oldKey, newKey := s.read("cluster/operator/cluster.key"), transport.NewKey()+"\n"
	s.write("cluster/operator/cluster.key", oldKey+newKey)
	s.refuses("The cluster key changes")
	s.off = ""
	s.write("cluster/operator/cluster.key", newKey+oldKey)
	s.refuses("missed a step of the key rotation")
	s.write("cluster/operator/cluster.key", oldKey+newKey)
	s.mustApply(ApplyOptions{})
}

func TestOlderCopyIsRefused(t *testing.T) {
	for name, prepare := range map[string]string{"": "", "from 0.7.0": "find . -name deucalion.generation -delete; rm cluster/operator/generations"} {
		t.Run(name, func(t *testing.T) {
			s := newCluster(t)
			s.shell("cp -a cluster copy; echo new >cluster/operator/grafana.password")
			s.mustApply(ApplyOptions{})
			if prepare != "" {
				s.shell(prepare + " copy/operator/generations")
			}
			s.dir = s.path("copy")
			s.refuses("--force")
			s.write("copy/operator/writer.password", "both copies reach the same number")
			s.refuses("--force")

			s.dir = s.path("cluster")
			replaced := s.mustApply(ApplyOptions{}).Directory.Generation
			s.dir = s.path("copy")
			require.Greater(t, s.mustApply(ApplyOptions{Force: true}).Directory.Generation.Number(), replaced.Number())
			s.dir = s.path("cluster")
			s.refuses("which this directory has never had")
		})
	}
}

func TestEditsAndOtherNodesAreKept(t *testing.T) {
	s := newCluster(t)
	s.shell("echo --query.timeout=1m >>node3/etc/deucalion/deucalion.args; rm node1/etc/deucalion/web.yml")
	s.refuses("node3: these files were edited on the machine: deucalion.args")
	require.Equal(t, []string{"node3"}, s.mustApply(ApplyOptions{Force: true}).Restart)

	s.shell("ln -s node3 node3.example.org")
	s.init(Options{Add: []string{"node3.example.org"}, Remove: []string{"node3"}})
	s.refuses("the machine runs node node3")
}

func TestUnreadableFileIsRepaired(t *testing.T) {
	s := newCluster(t)
	// Only root can give a file away.
	s.shell("cd node2/etc/deucalion; chown 1 web.yml || chmod 200 web.yml; chmod 200 roles.yml")
	s.mustApply(ApplyOptions{})
	s.shell(`cd node2/etc/deucalion; [ "$(stat -c '%u %a' web.yml roles.yml | xargs)" = "$(id -u) 600 $(id -u) 640" ]`)
}

func TestTwoNamesOfOneNewMachine(t *testing.T) {
	s := newFleet(t)
	s.shell("mkdir node1; ln -s node1 node2")
	r, err := s.apply(ApplyOptions{})
	require.NoError(t, err)
	require.ErrorContains(t, r.Missed["node2"], "two names lead to this machine")
	require.Contains(t, s.read("node1/etc/deucalion/deucalion.args"), "--node.id=node1")
}

func TestInterruptedRunIsFinished(t *testing.T) {
	s := newFleet(t)
	s.write("fail", "")
	r, err := s.apply(ApplyOptions{})
	require.NoError(t, err)
	require.Len(t, r.Missed, 4)
	s.shell("rm fail; echo new >cluster/operator/grafana.password")
	s.calls()
	require.Equal(t, nodes, s.mustApply(ApplyOptions{}).Started)
	require.Contains(t, s.calls(), "systemctl restart haproxy")
}

func TestPackage(t *testing.T) {
	s := newCluster(t)
	_, err := s.apply(ApplyOptions{Package: s.path("new.deb"), Reinstall: true})
	require.ErrorContains(t, err, "nothing was changed")
	s.write("new.deb", "package")
	s.mustApply(ApplyOptions{Package: s.path("new.deb"), Reinstall: true})
	require.Equal(t, 3, strings.Count(s.calls(), "apt-get install"))
}

func TestBalancerThatRunsNginx(t *testing.T) {
	s := newFleet(t)
	header, _, _ := strings.Cut(s.read("cluster/metrics/nginx/conf.d/deucalion.conf"), "Checksum ")
	s.write("metrics/etc/nginx/conf.d/deucalion.conf", header+"Checksum "+nodefiles.Checksum([]byte("from 0.7.0"))[:12]+"\nfrom 0.7.0")
	s.write("metrics/etc/nginx/deucalion/node.pem", "from 0.7.0")
	s.mustApply(ApplyOptions{})
	require.Contains(t, s.calls(), "reload-or-restart nginx")
	require.NoDirExists(t, s.path("metrics/etc/haproxy"))
	require.FileExists(t, s.path("metrics/etc/nginx/deucalion/node.pem"))

	s.off = "metrics"
	s.init(Options{BalancerProgram: new(NoProgram)})
	s.mustApply(ApplyOptions{})
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build linux

package provision

import (
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

// balancerConfigs has the configuration file of each program.
var balancerConfigs = map[string]string{
	HAProxy: "metrics/etc/haproxy/haproxy.cfg",
	Nginx:   "metrics/etc/nginx/conf.d/deucalion.conf",
}

// copies returns the contents of the copies that were kept of a file.
func (s *fleet) copies(name string) (contents []string) {
	paths, err := filepath.Glob(s.path(name) + ".old-*")
	require.NoError(s, err)
	for _, path := range paths {
		contents = append(contents, s.read(path[len(s.root):]))
	}
	return contents
}

// balancerFiles describes all files of the load balancer.
func (s *fleet) balancerFiles() string {
	s.shell("find metrics ! -type d -printf '%p %y %m ' -exec cksum {} ';' | sort >list")
	return s.read("list")
}

// script makes a program of the machines log its call, and then run body.
func (s *fleet) script(program, body string) {
	s.write("bin/"+program, "#!/bin/sh\necho \"$MACHINE: "+program+" $*\" >>'"+s.path("calls")+"'\n"+body+"\n")
}

func (s *fleet) missesBalancer(program string, o ApplyOptions) error {
	s.Helper()
	r, err := s.apply(o)
	require.NoError(s, err)
	err = r.Missed["metrics ("+program+")"]
	require.Error(s, err)
	return err
}

func TestForeignFileNeedsForceAndIsKept(t *testing.T) {
	for name, program := range map[string]string{
		balancerConfigs[HAProxy]:      HAProxy,
		balancerConfigs[Nginx]:        Nginx,
		"metrics/etc/haproxy/ca.pem":  HAProxy,
		"node2/etc/deucalion/web.yml": HAProxy,
	} {
		s := newFleet(t)
		s.init(Options{BalancerProgram: &program})
		s.shell("mkdir node1 metrics")
		s.write(name, "the site's own")
		s.refuses("were not installed by this command")
		require.Empty(t, s.calls(), name)

		s.mustApply(ApplyOptions{Force: true})
		require.NotEqual(t, "the site's own", s.read(name), name)
		require.Equal(t, []string{"the site's own"}, s.copies(name), name)
	}
}

func TestEditedFileIsKept(t *testing.T) {
	s := newCluster(t)
	s.write("node1/etc/deucalion/roles.yml", "edited")
	s.write("cluster/operator/grafana.password", "new")
	s.mustApply(ApplyOptions{Force: true})
	require.Equal(t, []string{"edited"}, s.copies("node1/etc/deucalion/roles.yml"))
	require.Empty(t, s.copies("node1/etc/deucalion/web.yml"))
}

func TestArgumentFileWithoutFlagsIsReplaced(t *testing.T) {
	const args = "node1/etc/deucalion/deucalion.args"
	s := newFleet(t)
	s.shell("mkdir node1")
	s.write(args, "# The flags of this node.\n--log.level=debug\n")
	s.refuses("its files have no generation")
	s.write(args, "# The flags of this node.\n\n#--node.id=node1\n")
	s.mustApply(ApplyOptions{})
	require.Empty(t, s.copies(args))
}

func TestFileOfPackageIsReplaced(t *testing.T) {
	config := balancerConfigs[HAProxy]
	for program, list := range map[string]string{
		"dpkg-query": `echo " $file $(echo packaged | md5sum | cut -c -32)"`,
		"rpm":        `echo "$file 9 0 $(echo packaged | sha256sum | cut -c -64) 0100644 root root 1 0 0 X"`,
	} {
		s := newFleet(t)
		s.script(program, "file='"+s.path(config)+"'\n"+list)
		s.shell("mkdir node1")
		s.write(config, "packaged\nand edited\n")
		s.refuses("haproxy.cfg")
		s.write(config, "packaged\n")
		s.mustApply(ApplyOptions{})
		require.Empty(t, s.copies(config), program)
	}
}

func TestFailedRunKeepsWorkingBalancer(t *testing.T) {
	for program := range balancerConfigs {
		s := newFleet(t)
		s.init(Options{BalancerProgram: &program})
		s.write("cluster/metrics/"+program+"/removed", "x")
		s.mustApply(ApplyOptions{})
		before := s.balancerFiles()
		s.shell("cd cluster/metrics/" + program + "; mv removed added")
		s.init(Options{Add: []string{"node4"}})

		s.script(program, "exit 1")
		s.calls()
		require.ErrorContains(t, s.missesBalancer(program, ApplyOptions{}), "back in place")
		require.Equal(t, before, s.balancerFiles())
		require.NotContains(t, s.calls(), "metrics: systemctl")

		s.script(program, "")
		s.script("systemctl", `[ "$1" != is-active ] || kill $PPID`)
		require.ErrorContains(t, s.missesBalancer(program, ApplyOptions{}), "back in place")
		require.Equal(t, before, s.balancerFiles())

		s.script("systemctl", `[ "$1" != reload-or-restart ] || ! grep -q node4 '`+s.path(balancerConfigs[program])+"'")
		require.ErrorContains(t, s.missesBalancer(program, ApplyOptions{}), "back in place")
		require.Equal(t, before, s.balancerFiles())
		require.Contains(t, s.calls(), "reset-failed "+program+"\nmetrics: systemctl reload-or-restart "+program)

		s.script("systemctl", "")
		s.mustApply(ApplyOptions{})
		require.Contains(t, s.read(balancerConfigs[program]), "node4")
		require.NotContains(t, s.balancerFiles(), ".deucalion-")
	}
}

func TestIgnoredReloadIsAFailure(t *testing.T) {
	s := newCluster(t)
	before := s.balancerFiles()
	// The master process stands for a balancer that keeps its one worker.
	master := exec.CommandContext(t.Context(), "sh", "-c", "cat; true")
	input, err := master.StdinPipe()
	require.NoError(t, err)
	require.NoError(t, master.Start())
	defer func() { require.NoError(t, errors.Join(input.Close(), master.Wait())) }()
	s.script("systemctl", fmt.Sprintf(`[ "$1" != show ] || echo %d`, master.Process.Pid))
	s.write("bin/sleep", "#!/bin/sh\n")

	s.init(Options{Add: []string{"node4"}})
	require.ErrorContains(t, s.missesBalancer(HAProxy, ApplyOptions{}), "has not loaded the new files")
	require.Equal(t, before, s.balancerFiles())
}

func TestRunAfterKilledRunRestoresSiteConfiguration(t *testing.T) {
	s := newFleet(t)
	config := balancerConfigs[Nginx]
	s.write("metrics/own.conf", "the site's own")
	s.shell("mkdir -p metrics/etc/nginx/conf.d; ln -s ../../../own.conf " + config)
	before := s.balancerFiles()

	s.script("nginx", "kill -KILL $PPID")
	require.Error(t, s.missesBalancer(Nginx, ApplyOptions{Force: true}))
	require.Equal(t, []string{"the site's own"}, s.copies(config))
	s.script("nginx", "exit 1")
	require.ErrorContains(t, s.missesBalancer(Nginx, ApplyOptions{}), "back in place")
	require.Equal(t, before, s.balancerFiles())
}

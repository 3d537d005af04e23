// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package clusterdir

import (
	"errors"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"

	"github.com/deucaliondb/deucalion/internal/config/nodefiles"
	"github.com/deucaliondb/deucalion/internal/util/durable"
)

// pushedSettings holds the settings with which 0.7.0 put the files of the job deucalion into the
// pushed configuration. In each, %s stands for the directory of the file.
var pushedSettings = []string{
	"tls_config: {ca_file: %s" + nodefiles.CAFile + "}\n  basic_auth: {username: monitor, password_file: %s" + nodefiles.MonitorPasswordFile + "}",
	"- files: [%s" + nodefiles.TargetsFile + "]",
}

// planMonitoring plans the files with which the nodes scrape each other. The copies that 0.7.0 has put
// into the configuration stay up to date while they exist, because it may name them.
func (p *plan) planMonitoring() error {
	targets := "- targets:\n"
	for _, node := range p.cluster.Nodes {
		targets += "  - '" + httpAddress(node) + "'\n"
	}
	if p.prefix != "" {
		targets += "  labels: {__metrics_path__: " + p.prefix + "/metrics}\n"
	}
	password := []byte(p.passwords[monitorUser] + "\n")
	p.putOnNodes(nodefiles.MonitorPasswordFile, password, secretMode)
	for _, node := range p.cluster.Nodes {
		if err := p.generate(path.Join(node, nodefiles.TargetsFile), targets, plainMode); err != nil {
			return err
		}
	}

	for _, f := range []file{{configDir + nodefiles.CAFile, p.trusted, plainMode}, {configDir + nodefiles.MonitorPasswordFile, password, secretMode}} {
		if p.isCopyForMonitoring(f.name) {
			p.put(f.name, f.content, f.mode)
		}
	}
	if !p.isCopyForMonitoring(configDir + nodefiles.TargetsFile) {
		return nil
	}
	config, _, _ := p.read(mainConfig) // A push reports an unreadable file.
	_, canMove := withNodeFiles(string(config))
	if !canMove && !strings.Contains(string(config), nodeConfigDir+nodefiles.TargetsFile) {
		p.notef("A rollback or a restore can bring back an old password or CA of the job deucalion. Once the nodes have their files, "+
			"let the job in %s name ca.pem, monitor.password and nodes.yml in %s.", mainConfig, nodefiles.Dir)
	}
	return p.generate(configDir+nodefiles.TargetsFile, targets, plainMode)
}

// isCopyForMonitoring tells the files of 0.7.0 from the operator's own ones of the same name.
func (p *plan) isCopyForMonitoring(name string) bool {
	targets, _, _ := p.read(configDir + nodefiles.TargetsFile) // An unreadable file is left alone.
	return exists(p.path(name)) && strings.HasPrefix(string(targets), headerStart)
}

// withNodeFiles returns a configuration of 0.7.0 with the nodes' own files in the job deucalion.
func withNodeFiles(config string) (_ string, ok bool) {
	for _, setting := range pushedSettings {
		if strings.Contains(config, "\r\n") {
			setting = strings.ReplaceAll(setting, "\n", "\r\n")
		}
		old := strings.ReplaceAll(setting, "%s", "")
		if strings.Count(config, old) != 1 {
			return "", false
		}
		config = strings.Replace(config, old, strings.ReplaceAll(setting, "%s", nodeConfigDir), 1)
	}
	return config, true
}

// UseNodeFiles lets the job deucalion of a directory from 0.7.0 name the nodes' own files, unless the
// operator has edited those settings. All nodes must have the files. It reports whether it has
// changed the configuration.
func UseNodeFiles(dir string) (bool, error) {
	name, err := filepath.EvalSymlinks(filepath.Join(dir, mainConfig))
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	info, err := os.Stat(name)
	if err != nil {
		return false, err
	}
	text, err := os.ReadFile(name)
	config, ok := withNodeFiles(string(text))
	if err != nil || !ok {
		return false, err
	}
	if err := durable.ReplaceSecret(name, []byte(config)); err != nil {
		return false, err
	}
	return true, os.Chmod(name, info.Mode())
}

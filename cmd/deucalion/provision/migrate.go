// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package provision

import (
	"errors"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"

	"github.com/deucaliondb/deucalion/cluster/config/nodefiles"
	"github.com/deucaliondb/deucalion/internal/durable"
)

// This file opens the directory that the init of 0.7.0 has written. That directory has no
// generations, has the files of the job deucalion in the pushed configuration, and has all alerts in
// one file.

// ImpliedGeneration stands in for the generation of a node's files that 0.7.0 has written, given
// their checksums. So an outdated copy of such a directory can be told from the current one, too.
func ImpliedGeneration(checksums map[string]string) nodefiles.Generation {
	var sums string
	for _, name := range []string{argsFile, webFile, path.Base(rolesFile), clusterKeyFile, nodefiles.CAFile} {
		sums += checksums[name] + "\n"
	}
	return nodefiles.Generation("0-" + checksum([]byte(sums)))
}

// pushedSettings holds the settings with which 0.7.0 put the files of the job deucalion into the
// pushed configuration. In each, %s stands for the directory of the file.
var pushedSettings = []string{
	"tls_config: {ca_file: %s" + nodefiles.CAFile + "}\n  basic_auth: {username: monitor, password_file: %s" + nodefiles.MonitorPasswordFile + "}",
	"- files: [%s" + nodefiles.TargetsFile + "]",
}

// planMonitoringCopies keeps the copies that 0.7.0 has put into the configuration up to date while
// they exist, because it may name them.
func (p *plan) planMonitoringCopies(targets string, password []byte) error {
	for _, f := range []file{{configDir + nodefiles.CAFile, p.trusted, plainMode}, {configDir + nodefiles.MonitorPasswordFile, password, secretMode}} {
		if p.isCopyForMonitoring(f.name) {
			p.put(f.name, f.content, f.mode)
		}
	}
	if !p.isCopyForMonitoring(configDir + nodefiles.TargetsFile) {
		return nil
	}
	cfg, _, _ := p.read(mainConfig) // A push reports an unreadable file.
	_, canMove := withNodeFiles(string(cfg))
	if !canMove && !strings.Contains(string(cfg), nodeConfigDir+nodefiles.TargetsFile) {
		p.notef("A rollback or a restore can bring back an old password or CA of the job deucalion. Once the nodes have their files, "+
			"let the job in %s name ca.pem, monitor.password and nodes.yml in %s.", mainConfig, nodefiles.NodeDir)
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

// allAlertsFile is where 0.7.0 put the alerts. Users often have a file of that name too.
const allAlertsFile = configDir + "rules/alerts.yml"

// planOldAlerts plans allAlertsFile. A directory that has it keeps it, because prometheus.yml may name
// that file, and Alertmanager's routes may name any of its alerts. hasAlerts reports whether the
// directory has or gets alertsFile.
func (p *plan) planOldAlerts(hasAlerts bool) error {
	old, hasOld, err := p.read(allAlertsFile)
	if err != nil {
		return err
	}
	oldIsShipped := strings.Contains(string(old), "alert: DeucalionNoQuorum")
	switch {
	case hasAlerts:
		if oldIsShipped {
			p.notef("%s repeats the alerts of %s. Delete one of them.", allAlertsFile, alertsFile)
		}
	case oldIsShipped && isEdited(old):
		p.notef("%s was edited by hand, and has the alerts of an earlier version. For one notification per fault, "+
			"keep only your own rules in it, create an empty %s, and run the command again.", allAlertsFile, alertsFile)
	case oldIsShipped || strings.HasPrefix(string(old), headerStart) && !isEdited(old):
		p.notef("%s includes the optional alerts. For one notification per fault, rename it to %s, and run the command again.",
			allAlertsFile, path.Base(alertsFile))
		return p.planAlertsFile(allAlertsFile)
	case hasOld:
		p.notef("%s lacks the alerts about the cluster. To add them, create an empty %s, and run the command again.",
			allAlertsFile, alertsFile)
	}
	return nil
}

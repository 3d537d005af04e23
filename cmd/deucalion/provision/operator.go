// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package provision

import (
	"errors"
	"fmt"
	"path"
	"strings"
)

const (
	envFile = operatorDir + "/env"

	configDir  = operatorDir + "/config/"
	mainConfig = configDir + "prometheus.yml"
	alertsFile = configDir + "rules/deucalion-alerts.yml"
)

const initialConfig = `# Add your jobs and Alertmanagers here, and your rules to rules/. To apply a change, run
# "deucalion config push" with this directory. To keep samples for longer than 15 days, add
# "storage: {tsdb: {retention: {time: 90d}}}".
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
- rules/*.y*ml

scrape_configs:
# "deucalion apply" keeps the three files of this job up to date on the nodes.
- job_name: deucalion
  scheme: https
  tls_config: {ca_file: /etc/deucalion/ca.pem}
  basic_auth: {username: monitor, password_file: /etc/deucalion/monitor.password}
  file_sd_configs:
  - files: [/etc/deucalion/nodes.yml]
`

// clientConfig returns a file for --http.config.file that lies beside the CA and the password.
func clientConfig(user string) string {
	return fmt.Sprintf("tls_config: {ca_file: ca.pem}\nbasic_auth: {username: %s, password_file: %[1]s.password}\n", user)
}

// nodeURLs returns a value for --url that lists all nodes.
func (p *plan) nodeURLs() string {
	var urls []string
	for _, node := range p.cluster.Nodes {
		urls = append(urls, p.nodeURL(node))
	}
	return strings.Join(urls, ",")
}

func (p *plan) nodeURL(node string) string { return "https://" + httpAddress(node) + p.prefix }

// planOperator plans the settings of the operator's commands, and the configuration to push.
func (p *plan) planOperator() error {
	p.result.NodeURLs = map[string]string{}
	for _, node := range p.cluster.Nodes {
		p.result.NodeURLs[node] = p.nodeURL(node)
	}
	env := ""
	for _, variable := range [][2]string{
		{"DEUCALION_CLI_URL", p.nodeURLs()},
		{"DEUCALION_CLI_HTTP_CONFIG_FILE", p.path(operatorDir + "/http.yml")},
		{"NODES", strings.Join(p.cluster.Nodes, " ")},
		{"BALANCER", p.cluster.Balancer},
	} {
		env += fmt.Sprintf("export %s='%s'\n", variable[0], strings.ReplaceAll(variable[1], "'", `'\''`))
	}
	forCurl := strings.NewReplacer(`\`, `\\`, `"`, `\"`).Replace
	curlrc := fmt.Sprintf("cacert = \"%s\"\nuser = \"%s:%s\"\n", forCurl(p.path(caFile)), adminUser, forCurl(p.passwords[adminUser]))
	return errors.Join(
		p.generate(envFile, env, plainMode),
		p.generate(operatorDir+"/http.yml", clientConfig(adminUser), plainMode),
		p.generate(operatorDir+"/curlrc", curlrc, secretMode),
		p.planConfig(),
	)
}

func (p *plan) planConfig() error {
	// Later runs do not recreate the configuration or the alerts, which the operator may delete.
	if p.result.Created && !exists(p.path(mainConfig)) {
		p.create(mainConfig, []byte(initialConfig), plainMode)
	}
	hasAlerts := p.result.Created || exists(p.path(alertsFile))
	if err := p.planOldAlerts(hasAlerts); err != nil || !hasAlerts {
		return err
	}
	return p.planAlertsFile(alertsFile)
}

// planAlertsFile plans a copy of the shipped file with the same base name.
func (p *plan) planAlertsFile(name string) error {
	alerts, err := derive(path.Base(name))
	if err != nil {
		return err
	}
	if !exists(p.path(name)) {
		p.create(name, []byte(header(alerts)+"\n"+alerts), plainMode)
		return nil
	}
	err = p.generate(name, alerts, plainMode)
	if errors.Is(err, errEdited) {
		p.notef("%s was edited by hand, and does not get the alerts of this version. They are in /usr/share/deucalion/%s.", name, path.Base(name))
		return nil
	}
	return err
}

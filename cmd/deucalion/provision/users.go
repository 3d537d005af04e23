// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package provision

import (
	"crypto/rand"
	"fmt"
	"io/fs"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"
	"unicode"

	"go.yaml.in/yaml/v2"
	"golang.org/x/crypto/bcrypt"

	"github.com/deucaliondb/deucalion/api/web"
	"github.com/deucaliondb/deucalion/internal/textfile"
)

const (
	rolesFile = operatorDir + "/roles.yml"
	webFile   = "web.yml"

	adminUser   = "admin"
	monitorUser = "monitor"
	backupUser  = "backup"

	// maxPasswordBytes is the limit of bcrypt.
	maxPasswordBytes = 72
)

const initialRoles = `# The users, and what each may do. The roles are read, write, backup, rules and admin.
# After a change, run "deucalion apply" with the cluster directory. A new user gets a password in
# USER.password.
users:
  admin: [admin]
  grafana: [read]
  writer: [write]
  monitor: [read]
`

// webTLS names the CA too, so that clients may authenticate with certificates, and so that the node
// reports when the CA expires.
const webTLS = `tls_server_config:
  cert_file: node.pem
  key_file: node-key.pem
  client_ca_file: ca.pem
  client_auth_type: VerifyClientCertIfGiven
`

// HashCost is a variable so that tests can lower it.
var HashCost = bcrypt.DefaultCost

// userName matches names that are safe in a file name and in basic authentication.
var userName = regexp.MustCompile(`^[A-Za-z0-9_][A-Za-z0-9_.@+-]{0,127}$`)

// roles has the fields of a roles file.
type roles struct {
	Users        map[string][]string `yaml:"users"`
	Certificates map[string][]string `yaml:"certificates,omitempty"`
	Proxies      map[string][]string `yaml:"proxies,omitempty"`
	Anonymous    []string            `yaml:"anonymous,omitempty"`
}

type webUsers struct {
	Hashes map[string]string `yaml:"basic_auth_users"`
}

func passwordFile(user string) string { return path.Join(operatorDir, user+".password") }

func (p *plan) planUsers() error {
	text, err := p.original(rolesFile, initialRoles, plainMode, "copy it back from the directory of a node")
	if err != nil {
		return err
	}
	r, users, err := parseRoles(text, p.cluster.hasBackup())
	if err != nil {
		return fmt.Errorf("%s: %w", p.path(rolesFile), err)
	}
	old, err := p.currentHashes()
	if err != nil {
		return err
	}
	p.passwords = map[string]string{}
	web := webUsers{Hashes: map[string]string{}}
	for _, user := range users {
		password, err := p.planPassword(user, old[user] != "")
		if err != nil {
			return err
		}
		// A hash has a random salt, so a new one would change the file in every run.
		hash := []byte(old[user])
		if bcrypt.CompareHashAndPassword(hash, []byte(password)) != nil {
			if hash, err = bcrypt.GenerateFromPassword([]byte(password), HashCost); err != nil {
				return err
			}
		}
		p.passwords[user], web.Hashes[user] = password, string(hash)
	}
	if err := p.generateOnNodes(webFile, webTLS, web, secretMode); err != nil {
		return err
	}
	return p.generateOnNodes(path.Base(rolesFile), "", r, plainMode)
}

// generateOnNodes plans the same YAML file for all nodes. It consists of start, followed by value.
func (p *plan) generateOnNodes(name, start string, value any, mode fs.FileMode) error {
	text, err := yaml.Marshal(value)
	if err != nil {
		return err
	}
	for _, node := range p.cluster.Nodes {
		if err := p.generate(path.Join(node, name), start+string(text), mode); err != nil {
			return err
		}
	}
	return nil
}

// parseRoles returns the roles for the nodes, and the sorted names of the users.
func parseRoles(text []byte, withBackup bool) (*roles, []string, error) {
	if _, err := web.ParsePolicy(text); err != nil {
		return nil, nil, err
	}
	r, err := textfile.DecodeYAML[roles](text)
	if err != nil {
		return nil, nil, err
	}
	if !slices.Contains(r.Users[adminUser], "admin") {
		return nil, nil, fmt.Errorf("keep \"%s: [admin]\" under users, because your own commands log in as that user", adminUser)
	}
	may := func(user, role string) bool {
		return slices.Contains(r.Users[user], role) || slices.Contains(r.Users[user], "admin")
	}
	if !may(monitorUser, "read") {
		return nil, nil, fmt.Errorf("keep \"%s: [read]\" under users, because the nodes scrape each other as that user", monitorUser)
	}
	if withBackup && r.Users[backupUser] == nil {
		r.Users[backupUser] = []string{"backup"}
	}
	if withBackup && !may(backupUser, "backup") {
		return nil, nil, fmt.Errorf("user %s needs the role backup, because the nodes make their backups as that user", backupUser)
	}
	users := slices.Sorted(maps.Keys(r.Users))
	for i, user := range users {
		if !userName.MatchString(user) {
			return nil, nil, fmt.Errorf("invalid user name %q: use letters, digits and _ . @ + -, and begin with a letter or a digit", user)
		}
		if slices.ContainsFunc(users[:i], func(other string) bool { return strings.EqualFold(user, other) }) {
			return nil, nil, fmt.Errorf("user %s differs from another only in case, so the two could share a password file", user)
		}
	}
	return r, users, nil
}

// currentHashes returns the password hashes of the last run.
func (p *plan) currentHashes() (map[string]string, error) {
	for _, node := range p.before.Nodes {
		text, found, err := p.read(path.Join(node, webFile))
		if err != nil {
			return nil, err
		}
		var web webUsers
		if found && yaml.Unmarshal(text, &web) == nil {
			return web.Hashes, nil
		}
	}
	return nil, nil
}

// planPassword returns the password of a user, and generates one if the user is new.
func (p *plan) planPassword(user string, known bool) (string, error) {
	name := passwordFile(user)
	text, found, err := p.read(name)
	password := strings.TrimSpace(string(text))
	switch {
	case err != nil:
		return "", err
	case !found && known:
		return "", fmt.Errorf("%s is missing, and a new password would lock out the clients of user %s; "+
			"restore the file, or write a new password to it", p.path(name), user)
	case !found:
		password = rand.Text()
		p.create(name, []byte(password+"\n"), secretMode)
		if !p.result.Created {
			p.notef("The password of the new user %s is in %s.", user, name)
		}
	case password == "" || strings.ContainsFunc(password, unicode.IsControl) || len(password) > maxPasswordBytes:
		return "", fmt.Errorf("%s must hold a password of 1 to %d bytes, on one line", p.path(name), maxPasswordBytes)
	}
	p.secrets = append(p.secrets, name)
	return password, nil
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package provision

import (
	"encoding/binary"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
	"unicode/utf16"

	"github.com/stretchr/testify/require"
	"go.yaml.in/yaml/v2"
	"golang.org/x/crypto/bcrypt"

	"github.com/deucaliondb/deucalion/cluster/transport"
)

func init() { HashCost = bcrypt.MinCost }

// site is a cluster directory with a clock of its own.
type site struct {
	*testing.T
	dir string
	now time.Time
}

func emptySite(t *testing.T) *site {
	return &site{T: t, dir: filepath.Join(t.TempDir(), "cluster"), now: time.Now()}
}

func guideOptions() Options {
	return Options{Add: []string{"node1", "node2", "node3"}, Balancer: new("metrics")}
}

func newSite(t *testing.T) *site {
	s := emptySite(t)
	s.update(guideOptions())
	return s
}

func (s *site) try(o Options) (*Result, error) {
	if o.Dir == "" {
		o.Dir = s.dir
	}
	o.Now = s.now
	// The tests of package main use the parser of the server.
	o.CheckFlags = func([]string) error { return nil }
	o.ReadFlags = func(file string) ([]string, error) {
		text, err := readText(file)
		return contentLines(text), err
	}
	return Update(o)
}

func (s *site) update(o Options) *Result {
	s.Helper()
	result, err := s.try(o)
	require.NoError(s, err)
	return result
}

// refuses checks that a run fails with the given text, and changes nothing.
func (s *site) refuses(o Options, text string) {
	s.Helper()
	before := s.files()
	_, err := s.try(o)
	require.ErrorContains(s, err, text)
	require.Equal(s, before, s.files())
}

// files returns the contents of all files, and an empty entry for each directory.
func (s *site) files() map[string]string {
	files := map[string]string{}
	_ = fs.WalkDir(os.DirFS(s.dir), ".", func(name string, _ fs.DirEntry, err error) error {
		if err == nil {
			text, _ := os.ReadFile(s.path(name))
			files[name] = string(text)
		}
		return nil
	})
	return files
}

func (s *site) path(name string) string { return filepath.Join(s.dir, name) }

func (s *site) read(name string) string {
	s.Helper()
	text, err := os.ReadFile(s.path(name))
	require.NoError(s, err)
	return string(text)
}

func (s *site) write(name, text string) {
	s.Helper()
	require.NoError(s, os.MkdirAll(filepath.Dir(s.path(name)), 0o755))
	require.NoError(s, os.WriteFile(s.path(name), []byte(text), 0o644))
}

func (s *site) remove(names ...string) {
	for _, name := range names {
		require.NoError(s, os.RemoveAll(s.path(name)))
	}
}

func (s *site) args(name string) []string { return contentLines([]byte(s.read(name))) }

func (s *site) accepts(node, user, password string) bool {
	var web webUsers
	require.NoError(s, yaml.Unmarshal([]byte(s.read(node+"/web.yml")), &web))
	return bcrypt.CompareHashAndPassword([]byte(web.Hashes[user]), []byte(strings.TrimSpace(password))) == nil
}

func notes(r *Result) string { return strings.Join(r.Notes, "\n") }

// asPowerShellSaves returns text in UTF-16 with a byte order mark and CRLF.
func asPowerShellSaves(text string) string {
	var file []byte
	for _, unit := range utf16.Encode([]rune("\ufeff" + strings.ReplaceAll(text, "\n", "\r\n"))) {
		file = binary.LittleEndian.AppendUint16(file, unit)
	}
	return string(file)
}

func TestSecondRunChangesNothing(t *testing.T) {
	s := newSite(t)
	before := s.files()
	for _, o := range []Options{{}, guideOptions()} {
		r := s.update(o)
		require.Equal(t, []string{"node1", "node2", "node3"}, r.Nodes)
		require.Equal(t, "https://metrics:9090", r.URL)
		require.Empty(t, slices.Concat(r.Changed, r.Notes))
		require.False(t, r.Created || r.Push || r.EnvChanged)
		require.Equal(t, before, s.files())
	}
}

func TestOnlyTheOwnerCanReadSecrets(t *testing.T) {
	s := newSite(t)
	s.write("operator/roles.yml", s.read("operator/roles.yml")+"  alice: [read]\n")
	s.write("operator/alice.password", "chosen by alice\n")
	s.write("operator/bucket.yml", "type: FILESYSTEM\nconfig: {directory: /mnt/secret-bucket}\n")
	s.update(Options{Backup: new(s.path("operator/bucket.yml"))})

	secrets := []string{"PRIVATE KEY", "$2a$", s.read("operator/cluster.key"), "secret-bucket"}
	for _, user := range []string{"admin", "grafana", "writer", "monitor", "backup", "alice"} {
		secrets = append(secrets, strings.TrimSpace(s.read(passwordFile(user))))
	}
	for name, text := range s.files() {
		info, err := os.Stat(s.path(name))
		require.NoError(t, err)
		if name == "." {
			require.Equal(t, fs.FileMode(0o700), info.Mode().Perm())
		}
		if slices.ContainsFunc(secrets, func(secret string) bool { return strings.Contains(text, secret) }) {
			require.Equal(t, secretMode, info.Mode().Perm(), name)
		}
		if !strings.HasPrefix(name, "operator/") {
			require.NotContains(t, text, s.read(caKeyFile), name)
			require.NotContains(t, text, strings.TrimSpace(s.read("operator/admin.password")), name)
		}
	}
}

func TestWrongNames(t *testing.T) {
	for name, want := range map[string]string{
		"node2,node3":           "without commas",
		"node2 node3":           "an argument of its own",
		"https://node2":         "only its host name",
		"root@node2":            "only its host name",
		"node2:9090":            "leave out the port",
		"[fd00::1]:9090":        "leave out the port",
		"Node2":                 "lower case",
		"operator":              "reserved",
		"../node2":              "path separator",
		`a\b`:                   "path separator",
		"..":                    "a host name consists of",
		"node_2":                "a host name consists of",
		"node2.":                "a host name consists of",
		"10.0.1":                "complete IP address",
		"0.0.0.0":               "cannot connect",
		"FD00:0::1":             "write the address as fd00::1",
		strings.Repeat("n", 64): "longer than 63",
	} {
		s := emptySite(t)
		s.refuses(Options{Add: []string{"node1", name}}, want)
		s.refuses(Options{Add: []string{"node1"}, Balancer: &name}, want)
		s.refuses(Options{Remove: []string{name}}, want)
	}
	s := newSite(t)
	s.refuses(Options{Add: []string{""}}, "invalid machine name")
	s.refuses(Options{Add: []string{"node4", "node4"}}, "named twice")
	s.refuses(Options{Add: []string{"node1"}, Remove: []string{"node1"}}, "named twice")
	s.refuses(Options{Remove: []string{"node7"}}, "not one of the machines node1, node2, node3, metrics")
}

func TestCorrectingAMistypedName(t *testing.T) {
	s := emptySite(t)
	s.update(Options{Add: []string{"node1", "node2", "ndoe3"}})
	right := []string{"node1", "node2", "node3"}
	require.Contains(t, notes(s.update(Options{Add: right})), "--remove=ndoe3")
	require.Equal(t, right, s.update(Options{Add: right, Remove: []string{"ndoe3"}}).Nodes)
	require.Contains(t, s.args("node3/deucalion.args"), "--cluster.bootstrap-expect=3")
}

func TestWrongDirectory(t *testing.T) {
	s := emptySite(t)
	s.refuses(Options{}, "not the directory of a cluster")
	s.write("notes.txt", "")
	s.refuses(guideOptions(), "is not empty")

	s = newSite(t)
	for _, inside := range []string{"operator", "node1", "cluster", "node1/new"} {
		s.refuses(Options{Dir: s.path(inside), Add: []string{"other"}}, "inside the directory of a cluster")
	}
	s.refuses(Options{Dir: "~/cluster", Add: []string{"other"}}, "not expanded")
	s.remove("operator")
	s.refuses(guideOptions(), "is not empty")

	s = emptySite(t)
	require.NoError(t, os.Mkdir(s.dir, 0o700))
	t.Chdir(s.dir)
	s.refuses(Options{Dir: "node1", Add: []string{"node2", "node3"}}, "looks like a machine")
}

func TestLostOriginalsAreNotGeneratedAgain(t *testing.T) {
	s := newSite(t)
	for _, name := range []string{
		"operator/cluster.key", caFile, caKeyFile, rolesFile, extraArgsFile, recordFile, "operator/writer.password", "node2/node-key.pem",
	} {
		text := s.read(name)
		s.remove(name)
		s.refuses(Options{Add: []string{"node1", "node2", "node3", "node4"}}, name+" is missing")
		if name != extraArgsFile {
			s.write(name, "")
			s.refuses(Options{Add: []string{"node4"}}, name)
		}
		s.write(name, text)
	}
	s.update(Options{Add: []string{"node4"}})
}

// The run is stopped before each of its files in turn, and leaves a temporary file.
func TestInterruptedRunCanBeRepeated(t *testing.T) {
	s := emptySite(t)
	o := Options{Add: []string{"node1"}, Balancer: new("metrics")}
	p, err := newPlan(s.dir, Options{
		Add: o.Add, Balancer: o.Balancer, Now: s.now, CheckFlags: func([]string) error { return nil },
	})
	require.NoError(t, err)
	require.NoError(t, p.write())
	complete := s.files()
	order := slices.Concat(p.originals, []file{{name: recordFile}}, p.derived)

	for written := range order {
		s.remove(".")
		for _, f := range order[:written] {
			s.write(f.name, complete[f.name])
		}
		s.write(order[written].name+".XYZ.tmp", "torn")
		s.update(o)
		s.remove(order[written].name + ".XYZ.tmp")
		after := s.files()
		require.Len(t, after, len(complete), "stopped at %s", order[written].name)
		for _, f := range order[:written] {
			if f.name != recordFile {
				require.Equal(t, complete[f.name], after[f.name], "%s, stopped at %s", f.name, order[written].name)
			}
		}
		require.NoError(t, s.handshake("node1"))
		require.True(t, s.accepts("node1", "admin", s.read("operator/admin.password")))
	}
}

func TestConcurrentRunIsRefused(t *testing.T) {
	s := newSite(t)
	unlock, err := lock(s.dir)
	require.NoError(t, err)
	s.refuses(Options{Renew: true}, "another")
	unlock()
	s.update(Options{Renew: true})
}

func TestEditedFilesAreKept(t *testing.T) {
	s := newSite(t)
	edited := map[string]string{}
	for _, name := range []string{mainConfig, alertsFile, rolesFile, extraArgsFile, "node1/deucalion.args", "metrics/haproxy/haproxy.cfg"} {
		edited[name] = s.read(name) + "# Edited.\n"
		s.write(name, edited[name])
	}
	require.Contains(t, notes(s.update(Options{Renew: true})), "node1/deucalion.args was edited by hand")
	for name, text := range edited {
		require.Equal(t, text, s.read(name))
	}
	s.refuses(Options{Add: []string{"node4"}}, "node1/deucalion.args was edited by hand, and has to be updated")
	s.remove("node1/deucalion.args", "metrics/haproxy/haproxy.cfg", mainConfig, alertsFile)
	s.update(Options{Add: []string{"node4"}})
	require.NoFileExists(t, s.path(mainConfig), "a push of the initial file would remove the jobs")
	require.NoFileExists(t, s.path(alertsFile))
}

func TestAlertsFollowTheVersionUnlessEdited(t *testing.T) {
	s := newSite(t)
	current := s.read(alertsFile)
	shipped, err := os.ReadFile("../../../deploy/prometheus/deucalion-alerts.yml")
	require.NoError(t, err)
	require.Contains(t, current, string(shipped))

	older := header("groups: []\n") + "\ngroups: []\n"
	s.write(alertsFile, older+"# Edited.\n")
	require.Contains(t, notes(s.update(Options{})), "does not get the alerts of this version")
	require.Equal(t, older+"# Edited.\n", s.read(alertsFile))
	s.write(alertsFile, older)
	require.True(t, s.update(Options{}).Push)
	require.Equal(t, current, s.read(alertsFile))
}

func TestOwnAlertsFileLeavesShippedAlerts(t *testing.T) {
	s := newSite(t)
	shipped := s.read(alertsFile)
	s.write(allAlertsFile, "groups: []\n")
	require.NotContains(t, notes(s.update(Options{})), "alerts")
	require.Equal(t, shipped, s.read(alertsFile))

	// In a directory of 0.7.0, the user's file has replaced the shipped one.
	s.remove(alertsFile)
	require.Contains(t, notes(s.update(Options{})), "create an empty")
	s.write(alertsFile, "")
	s.update(Options{})
	require.Equal(t, shipped, s.read(alertsFile))
	require.Equal(t, "groups: []\n", s.read(allAlertsFile))
}

func TestOlderDirectoryKeepsAllAlerts(t *testing.T) {
	s := newSite(t)
	short := s.read(alertsFile)
	s.remove(alertsFile)
	s.write(allAlertsFile, header("groups: []\n")+"\ngroups: []\n")
	require.Contains(t, notes(s.update(Options{})), "rename it")
	all := s.read(allAlertsFile)
	require.Contains(t, all, "alert: DeucalionNoLeader")
	require.NoFileExists(t, s.path(alertsFile))

	require.NoError(t, os.Rename(s.path(allAlertsFile), s.path(alertsFile)))
	require.True(t, s.update(Options{}).Push)
	require.Equal(t, short, s.read(alertsFile))
	require.NoFileExists(t, s.path(allAlertsFile))

	s.write(allAlertsFile, all)
	require.Contains(t, notes(s.update(Options{})), "repeats the alerts")
}

func TestAdviceForEditedOlderAlerts(t *testing.T) {
	s := newSite(t)
	short := s.read(alertsFile)
	s.remove(alertsFile)
	const own = "groups: []\n"
	s.write(allAlertsFile, header(own)+"\n"+own+"# alert: DeucalionNoQuorum\n")
	advice := notes(s.update(Options{}))
	require.Contains(t, advice, "keep only your own rules in it, create an empty "+alertsFile)
	require.NotContains(t, advice, "rename")

	s.write(allAlertsFile, own)
	s.write(alertsFile, "")
	require.Empty(t, notes(s.update(Options{})))
	require.Equal(t, short, s.read(alertsFile))
}

func TestUsers(t *testing.T) {
	s := newSite(t)
	admin := s.read("operator/admin.password")
	s.write(rolesFile, asPowerShellSaves(strings.Replace(initialRoles, "grafana", "alice@example.com", 1)))
	s.write("operator/writer.password", asPowerShellSaves("pässword\n"))
	result := s.update(Options{})
	require.Equal(t, []string{"metrics", "node1", "node2", "node3", "operator"}, result.Changed)
	require.True(t, s.accepts("node3", "alice@example.com", s.read("operator/alice@example.com.password")))
	require.True(t, s.accepts("node3", "writer", "pässword"))
	require.True(t, s.accepts("node3", "admin", admin))
	require.False(t, s.accepts("node3", "grafana", s.read("operator/grafana.password")))

	for text, want := range map[string]string{
		initialRoles + "  ../x: [read]\n":    "invalid user name",
		initialRoles + "  Admin: [read]\n":   "only in case",
		initialRoles + "  bob: [reed]\n":     "unknown role",
		initialRoles + "# caf\xe9\n":         "save the file as UTF-8",
		"users: {monitor: [read]}":           `keep "admin: [admin]"`,
		"users: {admin: [admin], a: [read]}": `keep "monitor: [read]"`,
	} {
		s.write(rolesFile, text)
		s.refuses(Options{}, want)
	}
	s.write(rolesFile, initialRoles)
	for _, password := range []string{" \n", "a\nb\n", strings.Repeat("x", 73)} {
		s.write("operator/writer.password", password)
		s.refuses(Options{}, "must hold a password")
	}
}

func TestClusterKeyRotatesOnlyInSafeSteps(t *testing.T) {
	s := newSite(t)
	old, next := s.read("operator/cluster.key"), transport.NewKey()+"\n"
	for _, step := range []struct {
		keys string
		safe bool
	}{{next, false}, {next + old, false}, {old + next, true}, {next, false}, {next + old, true}, {next, true}} {
		s.write("operator/cluster.key", asPowerShellSaves(step.keys))
		if !step.safe {
			s.refuses(Options{}, "would reject each other")
			continue
		}
		s.update(Options{})
		require.Equal(t, step.keys, s.read("node2/cluster.key"))
	}
}

func TestAddedNodesCannotFormACluster(t *testing.T) {
	s := emptySite(t)
	joins := func(node string) []string {
		return slices.DeleteFunc(s.args(node+"/deucalion.args"), func(arg string) bool {
			return flagName(arg) != peerFlag && flagName(arg) != expectFlag
		})
	}
	s.update(Options{Add: []string{"a"}})
	require.Empty(t, joins("a"))
	s.refuses(Options{Add: []string{"b"}, Remove: []string{"a"}}, "none of the current nodes")

	s.update(Options{Add: []string{"b", "c"}})
	all := []string{"--cluster.peer=a:9190", "--cluster.peer=b:9190", "--cluster.peer=c:9190", "--cluster.bootstrap-expect=3"}
	require.Equal(t, all, joins("a"))
	require.Equal(t, all, joins("c"))

	// The command cannot know whether b and c have ever joined.
	require.Contains(t, notes(s.update(Options{Remove: []string{"a"}})), "deucalion remove-peer --id=a")
	require.Equal(t, all[1:3], joins("b"))
	require.Empty(t, s.update(Options{Remove: []string{"a"}}).Changed)
	s.update(Options{Remove: []string{"c"}})
	require.Equal(t, []string{"--cluster.peer=b:9190", "--cluster.bootstrap-expect=2"}, joins("b"))
	require.Equal(t, []string{"- targets:", "- 'b:9090'"}, s.args("b/nodes.yml"))
}

func TestExtraFlags(t *testing.T) {
	s := newSite(t)
	s.write(extraArgsFile, asPowerShellSaves("--no-web.enable-lifecycle\n--objstore.config-file=/etc/deucalion/bucket.yml"))
	s.refuses(Options{}, "put it at operator/bucket.yml")
	s.write("operator/bucket.yml", "type: S3\n")
	s.update(Options{})
	require.Equal(t, "type: S3\n", s.read("node3/bucket.yml"))
	require.Contains(t, s.args("node3/deucalion.args"), "--no-web.enable-lifecycle")
	require.NotContains(t, s.args("node3/deucalion.args"), "--web.enable-lifecycle")

	for flag, want := range map[string]string{
		"--node.id=same":                                   "each node gets its own",
		"--web.listen-address=:8080":                       "must keep port 9090",
		"--web.route-prefix=/a$b":                          "cannot use the path prefix",
		"--objstore.config-file=/etc/deucalion/ca-key.pem": "another purpose",
		"--objstore.config-file=/etc/deucalion/roles.yml":  "another purpose",
	} {
		s.write(extraArgsFile, flag)
		s.refuses(Options{}, want)
	}

	s.write(extraArgsFile, "--web.external-url=https://example.com/prom/\n")
	require.Equal(t, "https://metrics:9090/prom", s.update(Options{}).URL)
	require.Contains(t, s.read(envFile), "https://node3:9090/prom'")
	require.Contains(t, s.read("node1/nodes.yml"), "/prom/metrics")
	require.Contains(t, s.read("metrics/haproxy/haproxy.cfg"), "presetenv DEUCALION_PREFIX /prom\n")
	require.Contains(t, s.read("metrics/nginx/conf.d/deucalion.conf"), `set $deucalion_prefix "/prom";`)
}

func TestBackup(t *testing.T) {
	s := newSite(t)
	s.write("operator/wrong.yml", "type: S4\n")
	for destination, want := range map[string]string{
		"backups": "not an absolute path", "s3://bucket": "does not take a URL", "/mnt/missing.yml": "not a file on this machine",
		"/home/me": "cannot write", "/var/lib/deucalion/": "cannot write", s.path("operator/wrong.yml"): "wrong.yml",
	} {
		s.refuses(Options{Backup: &destination}, want)
	}
	s.update(Options{Backup: new("/mnt/backups/")})
	require.Empty(t, s.update(Options{}).Changed)
	require.Contains(t, s.args("node2/backup.args"), "--to=/mnt/backups")
	require.Contains(t, s.args("node2/deucalion.args"), "--backup.interval=1d")
	require.True(t, s.accepts("node1", "backup", s.read("node2/backup.password")))
	require.Contains(t, s.read("node1/roles.yml"), "backup:\n  - backup\n")
	require.Equal(t, initialRoles, s.read(rolesFile))

	s.update(Options{Backup: new("")})
	require.Empty(t, s.read("node2/backup.args"), "the copy must replace the file on the node")
	require.NotContains(t, s.read("node2/deucalion.args"), "backup")
	require.False(t, s.accepts("node1", "backup", s.read("operator/backup.password")))
	s.update(Options{Backup: new("/mnt/other")})
	require.Contains(t, s.args("node2/backup.args"), "--to=/mnt/other")
}

func TestEnvSurvivesAnyPath(t *testing.T) {
	s := emptySite(t)
	s.dir += ` it's "$HOME"`
	s.update(guideOptions())
	const show = `. "$0"; printf '%s\n' "$DEUCALION_CLI_HTTP_CONFIG_FILE" "$NODES" "$BALANCER"`
	out, err := exec.CommandContext(t.Context(), "sh", "-c", show, s.path(envFile)).CombinedOutput()
	require.NoError(t, err)
	require.Equal(t, s.path("operator/http.yml")+"\nnode1 node2 node3\nmetrics\n", string(out))
}

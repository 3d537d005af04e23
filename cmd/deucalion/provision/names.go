// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package provision

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"regexp"
	"slices"
	"strings"
)

const (
	httpPort    = "9090"
	clusterPort = "9190"
	// sharedBalancerPort is the port of a load balancer on the machine of a node, which has httpPort.
	sharedBalancerPort = "9443"
	// maxNameLength is the limit of a node ID.
	maxNameLength = 63
)

var (
	hostName = regexp.MustCompile(`^[a-z0-9]([a-z0-9-]*[a-z0-9])?(\.[a-z0-9]([a-z0-9-]*[a-z0-9])?)*$`)
	// numericEnd matches names that resolvers and browsers take for an IPv4 address.
	numericEnd = regexp.MustCompile(`(^|\.)[0-9]+$`)
)

// checkArguments rejects the mistakes that show without reading the directory.
func checkArguments(o Options) error {
	if o.Dir == "" {
		return errors.New("the name of the directory is empty")
	}
	if strings.HasPrefix(o.Dir, "~") || strings.HasPrefix(o.Dir, "$") {
		return fmt.Errorf("%s was not expanded by the shell; pass the full path", o.Dir)
	}
	names := slices.Concat(o.Add, o.Remove)
	for i, name := range names {
		if err := checkName(name); err != nil {
			return err
		}
		if slices.Contains(names[:i], name) {
			return fmt.Errorf("machine %s is named twice", name)
		}
	}
	if o.Balancer != nil && *o.Balancer != "" {
		if err := checkName(*o.Balancer); err != nil {
			return fmt.Errorf("--balancer: %w", err)
		}
	}
	for _, name := range o.DNSNames {
		if err := checkDNSName(name); err != nil && name != "" {
			return fmt.Errorf("--dns-name: %w", err)
		}
	}
	if len(o.Add) > 0 && withoutDigits(o.Dir) == withoutDigits(o.Add[0]) {
		if _, err := os.Stat(o.Dir); err != nil {
			return fmt.Errorf("the first argument is the directory to write, but %s looks like a machine; if it is the directory, pass ./%[1]s", o.Dir)
		}
	}
	return nil
}

func withoutDigits(s string) string {
	return strings.Join(strings.FieldsFunc(s, func(r rune) bool { return '0' <= r && r <= '9' }), "")
}

// checkName returns an error unless name can serve as a host name, a node ID and a directory.
func checkName(name string) error {
	problem := ""
	ip, ipErr := netip.ParseAddr(name)
	_, _, portErr := net.SplitHostPort(name)
	switch {
	case strings.Contains(name, "://") || strings.Contains(name, "@"):
		// The value is not echoed, because it may contain a password.
		return errors.New("a machine is named by a URL or with a user; pass only its host name, such as node1")
	case ipErr == nil && (ip.IsUnspecified() || ip.IsMulticast() || ip.Zone() != ""):
		problem = "other machines cannot connect to this address"
	case ipErr == nil && ip.Unmap().String() != name:
		problem = "write the address as " + ip.Unmap().String()
	case ipErr == nil:
	case strings.ContainsAny(name, ", \t"):
		problem = "pass each name as an argument of its own, without commas or quotes"
	case strings.ContainsAny(name, `/\`):
		problem = "it contains a path separator; the directory is the first argument, and host names follow"
	case portErr == nil:
		problem = "leave out the port, because the nodes use " + httpPort + " and " + clusterPort
	case name != strings.ToLower(name):
		problem = "write it in lower case"
	case name == operatorDir:
		problem = "it is reserved for the directory of your own files"
	case len(name) > maxNameLength:
		problem = fmt.Sprintf("it is longer than %d characters", maxNameLength)
	case !hostName.MatchString(name):
		problem = "a host name consists of letters, digits, hyphens and dots, and each part begins and ends with a letter or a digit"
	case numericEnd.MatchString(name):
		problem = "it is neither a host name nor a complete IP address"
	}
	if problem != "" {
		return fmt.Errorf("invalid machine name %q: %s", name, problem)
	}
	return nil
}

// checkDNSName returns an error unless a certificate can have name.
func checkDNSName(name string) error {
	const maxLength = 253
	isHostName := hostName.MatchString(name) && len(name) <= maxLength && !numericEnd.MatchString(name)
	switch {
	case isHostName, net.ParseIP(name) != nil:
		return nil
	case strings.Contains(name, "@"): // The value may contain a password.
		return errors.New("pass only the host name, such as metrics.example.org")
	}
	return fmt.Errorf("%q is not an IP address or one host name in lower case, such as metrics.example.org", name)
}

// NodeID returns the ID of the node on a machine. It differs from the name only for IPv6 addresses.
func NodeID(name string) string {
	if isIPv6(name) {
		return "ip6-" + strings.ReplaceAll(name, ":", "-")
	}
	return name
}

// MachineOf is the inverse of NodeID.
func MachineOf(id string) string {
	address := strings.ReplaceAll(strings.TrimPrefix(id, "ip6-"), "-", ":")
	if NodeID(address) == id && net.ParseIP(address) != nil {
		return address
	}
	return id
}

func isIPv6(name string) bool { return strings.Contains(name, ":") }

func httpAddress(node string) string { return net.JoinHostPort(node, httpPort) }

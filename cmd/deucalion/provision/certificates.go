// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package provision

import (
	"crypto"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net/url"
	"os"
	"path"
	"slices"
	"strings"
)

const (
	caFile          = operatorDir + "/ca.pem"
	caKeyFile       = operatorDir + "/ca-key.pem"
	certificateFile = "node.pem"
	keyFile         = "node-key.pem"

	// renewBefore is how long before its expiry a certificate is due. It is much longer than the
	// notice that the shipped alert gives.
	renewBefore = 180 * day
	// browserLimit is the longest validity of a server certificate that Apple's systems accept.
	browserLimit = 825 * day
)

// authority holds the contents of ca.pem and ca-key.pem.
type authority struct {
	trusted []*x509.Certificate
	// issuer is the trusted certificate that belongs to key. Both are nil without ca-key.pem.
	issuer *x509.Certificate
	key    crypto.Signer
}

// keyPair holds the certificate and the key of a machine.
type keyPair struct {
	chain  []*x509.Certificate
	keyPEM []byte
}

func (p *plan) planCertificates() error {
	ca, err := p.planAuthority()
	if err != nil {
		return err
	}
	p.trusted = encodeCertificates(ca.trusted...)
	p.putOnNodes(path.Base(caFile), p.trusted, plainMode)
	p.pairs, p.cluster.Certificates = map[string]*keyPair{}, map[string]string{}
	for _, machine := range p.cluster.machines() {
		if p.pairs[machine], err = p.planKeyPair(machine, ca); err != nil {
			return err
		}
		sum := checksum(encodeCertificates(p.pairs[machine].chain...))
		p.cluster.Certificates[machine] = sum
		if sum != p.before.Certificates[machine] {
			p.result.Changed = append(p.result.Changed, machine)
		}
	}
	return nil
}

// readCertificates returns nil if the file does not exist.
func (p *plan) readCertificates(name string) ([]*x509.Certificate, error) {
	text, found, err := p.read(name)
	if !found {
		return nil, err
	}
	certificates, err := parseCertificates(text)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", p.path(name), err)
	}
	return certificates, nil
}

// readKey returns nil if the file does not exist.
func (p *plan) readKey(name string) (crypto.Signer, []byte, error) {
	text, found, err := p.read(name)
	if !found {
		return nil, nil, err
	}
	key, err := parseKey(text)
	if err != nil {
		return nil, nil, fmt.Errorf("%s: %w", p.path(name), err)
	}
	p.secrets = append(p.secrets, name)
	return key, text, nil
}

func (p *plan) planAuthority() (*authority, error) {
	trusted, err := p.readCertificates(caFile)
	if err != nil {
		return nil, err
	}
	key, _, err := p.readKey(caKeyFile)
	if err != nil {
		return nil, err
	}
	if trusted == nil {
		return p.createAuthority(key)
	}
	ca := &authority{trusted: trusted, key: key}
	now := p.options.Now
	for i, c := range trusted {
		// The CA is due before a new certificate would outlive it. It keeps its key and its name, so
		// the old and the new ca.pem verify the same certificates.
		ownsKey := key != nil && hasKey(c, key)
		if ownsKey && issuedHere(c) && c.NotAfter.Before(now.Add(validity)) {
			if trusted[i], err = issueCA(c.Subject, key, now); err != nil {
				return nil, err
			}
			p.put(caFile, encodeCertificates(trusted...), publicMode)
			p.notef("The CA certificate was renewed. Give the new %s to all clients before %s.", caFile, date(c.NotAfter))
		} else if c.NotAfter.Before(now.Add(renewBefore)) {
			p.notef("The CA %q in %s is valid until %s. Replace or remove it.", c.Subject.CommonName, caFile, date(c.NotAfter))
		}
		if ownsKey && (ca.issuer == nil || trusted[i].NotAfter.After(ca.issuer.NotAfter)) {
			ca.issuer = trusted[i]
		}
	}
	if key == nil && issuedHere(trusted[len(trusted)-1]) {
		p.notef("%s is missing. Without it, no node can be added and no certificate can be renewed.", caKeyFile)
	}
	if key != nil && ca.issuer == nil {
		return nil, fmt.Errorf("%s is not the key of a certificate in %s; if you supply the certificates yourself, move the key away",
			p.path(caKeyFile), caFile)
	}
	return ca, nil
}

// createAuthority plans the CA of a new cluster. key is not nil if an interrupted run has left one.
func (p *plan) createAuthority(key crypto.Signer) (*authority, error) {
	if !p.result.Created {
		return nil, fmt.Errorf("%s is missing; copy it back from the directory of a node, because clients would reject a new CA", p.path(caFile))
	}
	if key == nil {
		generated, text, err := newKey()
		if err != nil {
			return nil, err
		}
		key = generated
		p.create(caKeyFile, text, secretMode)
	}
	issuer, err := issueCA(newCAName(), key, p.options.Now)
	if err != nil {
		return nil, err
	}
	p.create(caFile, encodeCertificates(issuer), publicMode)
	return &authority{trusted: []*x509.Certificate{issuer}, issuer: issuer, key: key}, nil
}

// planKeyPair verifies the certificate of a machine, or issues one. A renewal keeps the key, so a
// running node never sees a certificate and a key that do not match.
func (p *plan) planKeyPair(machine string, ca *authority) (*keyPair, error) {
	name, keyName := path.Join(machine, certificateFile), path.Join(machine, keyFile)
	chain, err := p.readCertificates(name)
	if err != nil {
		return nil, err
	}
	key, keyPEM, err := p.readKey(keyName)
	if err != nil {
		return nil, err
	}
	if chain != nil && key == nil {
		return nil, fmt.Errorf("%s is missing; restore it, or delete %s too, to get a new key and certificate", p.path(keyName), name)
	}
	if chain != nil {
		keep, err := p.keepCertificate(machine, chain, key, ca)
		if keep || err != nil {
			return &keyPair{chain, keyPEM}, err
		}
	}
	if ca.key == nil {
		return nil, fmt.Errorf("cannot issue a certificate for %s, because %s is missing; restore it, or put a certificate "+
			"from your own CA and its key into %s and %s", machine, p.path(caKeyFile), name, keyName)
	}
	if key == nil {
		if key, keyPEM, err = newKey(); err != nil {
			return nil, err
		}
		p.create(keyName, keyPEM, secretMode)
	}
	leaf, err := issueForMachine(machine, p.namesOf(machine), key, ca, p.options.Now)
	if err != nil {
		return nil, err
	}
	chain = []*x509.Certificate{leaf}
	if !selfSigned(ca.issuer) {
		chain = append(chain, ca.issuer)
	}
	if err := verify(chain, key, machine, ca.trusted, p.options.Now); err != nil {
		return nil, fmt.Errorf("the CA in %s cannot issue a valid certificate for %s: %w", p.path(caFile), machine, err)
	}
	p.put(name, encodeCertificates(chain...), plainMode)
	return &keyPair{chain, keyPEM}, nil
}

// clientNames returns the names that the operator has given clients, besides those of the machines.
// Any machine may answer to them, as with round-robin DNS.
func (p *plan) clientNames() []string {
	names := slices.Clone(p.cluster.DNSNames)
	external, _ := url.Parse(flagValue(p.extra, "web.external-url")) // readExtraFlags has checked it.
	host := strings.TrimSuffix(strings.ToLower(external.Hostname()), ".")
	if checkDNSName(host) == nil {
		names = append(names, host)
	}
	return names
}

// namesOf returns the names for the certificate of a machine, without duplicates.
func (p *plan) namesOf(machine string) []string {
	names := append(p.clientNames(), machine, p.cluster.fullName(machine), sharedName)
	slices.Sort(names)
	return slices.Compact(names)
}

func lackingNames(c *x509.Certificate, names []string) []string {
	return slices.DeleteFunc(names, func(name string) bool { return c.VerifyHostname(name) == nil })
}

// keepCertificate reports whether the existing certificate of a machine stays. One that the
// operator has supplied always stays, so it is an error if that is unusable.
func (p *plan) keepCertificate(machine string, chain []*x509.Certificate, key crypto.Signer, ca *authority) (bool, error) {
	name, leaf := path.Join(machine, certificateFile), chain[0]
	problem := verify(chain, key, machine, ca.trusted, p.options.Now)
	due := leaf.NotAfter.Before(p.options.Now.Add(renewBefore))
	if !issuedHere(leaf) || leaf.IsCA {
		if problem != nil {
			return false, fmt.Errorf("%s is unusable: %w", p.path(name), problem)
		}
		if due || p.options.Renew {
			p.notef("%s expires on %s. You supplied it, so renew it with your CA.", name, date(leaf.NotAfter))
		}
		if leaf.NotAfter.Sub(leaf.NotBefore) > browserLimit {
			p.notef("%s is valid for more than %d days, so Apple's systems reject it.", name, browserLimit/day)
		}
		isForClients := p.cluster.Balancer == "" || p.cluster.Balancer == machine
		lacking := lackingNames(leaf, p.clientNames())
		if isForClients && p.asksForAny(lacking) {
			return false, fmt.Errorf("--dns-name: %s is not valid for %s; first get a certificate with the name from your CA", p.path(name), strings.Join(lacking, ", "))
		}
		if isForClients && len(lacking) > 0 {
			p.notef("%s is not valid for %s, so clients that use that name reject it. Get one with the name from your CA.", name, strings.Join(lacking, ", "))
		}
		return true, p.checkReadable(name, path.Join(machine, keyFile))
	}
	if problem != nil || p.options.Renew {
		return false, nil
	}
	// The operator may keep the key elsewhere, which must not prevent other changes.
	lacking := lackingNames(leaf, p.namesOf(machine))
	if due && ca.key == nil {
		p.notef("%s expires on %s, and cannot be renewed without %s.", name, date(leaf.NotAfter), caKeyFile)
	}
	if p.asksForAny(lacking) && ca.key == nil {
		return false, fmt.Errorf("--dns-name: %s is not valid for %s; put %s back, so that it can be issued again", p.path(name), strings.Join(lacking, ", "), caKeyFile)
	}
	if len(lacking) > 0 && ca.key == nil {
		p.notef("%s is not valid for %s, and cannot be issued again without %s.", name, strings.Join(lacking, ", "), caKeyFile)
	}
	hasOwnNames := len(lacking) == 0 && len(leaf.DNSNames)+len(leaf.IPAddresses) == len(p.namesOf(machine))
	return ca.key == nil || !due && hasOwnNames, nil
}

// asksForAny reports whether this run was given one of the names. A name of an earlier run must not
// prevent other changes, such as that of a leaked password.
func (p *plan) asksForAny(names []string) bool {
	return slices.ContainsFunc(names, func(name string) bool { return slices.Contains(p.options.DNSNames, name) })
}

// checkReadable rejects supplied files that a node could not read, because they reach it
// unconverted.
func (p *plan) checkReadable(certificate, key string) error {
	for _, name := range []string{certificate, key} {
		info, err := os.Lstat(p.path(name))
		if err == nil && !info.Mode().IsRegular() {
			return fmt.Errorf("%s is a symbolic link, which would lead nowhere on the machine; copy the file instead", p.path(name))
		}
	}
	if _, err := tls.LoadX509KeyPair(p.path(certificate), p.path(key)); err != nil {
		return fmt.Errorf("a node cannot read %s and %s; save them as ASCII, without a byte order mark: %w", p.path(certificate), key, err)
	}
	return nil
}

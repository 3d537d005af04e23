// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package client

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/prometheus/common/config"

	"github.com/deucaliondb/deucalion/internal/textfile"
)

const maxFileBytes = 4 << 20

// loadConfig reads an HTTP client configuration into cfg, and checks the files that it refers to.
func loadConfig(path string, cfg *config.HTTPClientConfig) error {
	raw, err := readFile(path)
	if err != nil && strings.ContainsAny(path, ":\n") {
		return fmt.Errorf("--http.config.file takes the path of a file, not a URL or inline configuration: %w", err)
	}
	if err == nil {
		err = parseConfig(raw, cfg)
	}
	if err == nil {
		err = resolveFiles(cfg, filepath.Dir(path))
	}
	if err != nil {
		return fmt.Errorf("--http.config.file: %s: %w", path, err)
	}
	return nil
}

// readFile returns errors without the path, which may be a secret in the wrong field.
func readFile(path string) (content []byte, err error) {
	f, err := os.Open(path)
	if err == nil {
		defer f.Close()
		content, err = io.ReadAll(io.LimitReader(f, maxFileBytes+1))
	}
	if pathErr, ok := errors.AsType[*fs.PathError](err); ok {
		return nil, pathErr.Err
	}
	if len(content) > maxFileBytes {
		return nil, fmt.Errorf("the file is larger than %d MiB", maxFileBytes>>20)
	}
	return content, err
}

// fileField is a setting that can be given as a file or inline.
type fileField struct {
	key          string
	path, inline *string
	pem          bool
}

func fileFields(c *config.HTTPClientConfig) []fileField {
	tlsFields := func(key string, t *config.TLSConfig) []fileField {
		return []fileField{
			{key + ".ca_file", &t.CAFile, &t.CA, true},
			{key + ".cert_file", &t.CertFile, &t.Cert, true},
			{key + ".key_file", &t.KeyFile, (*string)(&t.Key), true},
		}
	}
	fields := tlsFields("tls_config", &c.TLSConfig)
	if a := c.BasicAuth; a != nil {
		fields = append(fields,
			fileField{"basic_auth.username_file", &a.UsernameFile, &a.Username, false},
			fileField{"basic_auth.password_file", &a.PasswordFile, (*string)(&a.Password), false})
	}
	if a := c.Authorization; a != nil {
		fields = append(fields, fileField{"authorization.credentials_file", &a.CredentialsFile, (*string)(&a.Credentials), false})
	}
	if a := c.OAuth2; a != nil {
		fields = append(append(fields, tlsFields("oauth2.tls_config", &a.TLSConfig)...),
			fileField{"oauth2.client_secret_file", &a.ClientSecretFile, (*string)(&a.ClientSecret), false},
			fileField{"oauth2.client_certificate_key_file", &a.ClientCertificateKeyFile, (*string)(&a.ClientCertificateKey), true})
	}
	return fields
}

// resolveFiles resolves relative paths against dir, and reports unusable files before any request.
func resolveFiles(c *config.HTTPClientConfig, dir string) error {
	c.HTTPHeaders.SetDirectory(dir)
	for _, f := range fileFields(c) {
		if *f.path == "" {
			continue
		}
		if err := f.resolve(dir); err != nil {
			return fmt.Errorf("%s: %w", f.key, err)
		}
	}
	return nil
}

func (f fileField) resolve(dir string) error {
	path := config.JoinDir(dir, *f.path)
	raw, err := readFile(path)
	text, encodingErr := textfile.DecodePlain(raw)
	text = strings.TrimSpace(text)
	switch {
	case err != nil && (strings.HasPrefix(*f.path, "~") || strings.Contains(*f.path, "$")):
		return fmt.Errorf("%w; ~ and environment variables are not expanded", err)
	case err != nil && !filepath.IsAbs(*f.path):
		return fmt.Errorf("%w; a relative path is resolved against the directory of the configuration file", err)
	case err != nil:
		return err
	case text == "":
		return fmt.Errorf("%s is empty", path)
	case f.pem && !strings.Contains(text, "-----BEGIN "):
		return fmt.Errorf("%s is not in PEM format; convert it with openssl", path)
	case encodingErr != nil:
		return fmt.Errorf("%s: %w", path, encodingErr)
	case !f.pem && strings.Contains(text, "\n"):
		return fmt.Errorf("%s has several lines; it must contain only the value", path)
	case strings.HasSuffix(f.key, "key_file") && (strings.Contains(text, "BEGIN ENCRYPTED") || strings.Contains(text, "4,ENCRYPTED")):
		return fmt.Errorf("%s is protected by a passphrase; decrypt it with openssl pkey", path)
	}
	// The client reads a file again for each request, so that credentials can rotate during a long
	// backup. That does not work for a pipe, or for a file that needs decoding.
	if info, err := os.Stat(path); err == nil && info.Mode().IsRegular() && text == strings.TrimSpace(string(raw)) {
		*f.path = path
	} else {
		*f.path, *f.inline = "", text
	}
	return nil
}

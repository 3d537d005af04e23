// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package bucket

import (
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/testkit/filetest"
)

func TestConfigErrorsNameTheKeyAndNoSecret(t *testing.T) {
	const secret = "hush42"
	for text, want := range map[string]string{
		"type: S3\nsecret_key: hush42":                                 "line 2: field secret_key not found",
		"type: GCS\nservice_account: hush42":                           "line 2: field service_account not found",
		"type: AZURE\nconfig: {prefix: hush42}":                        "line 2: field prefix not found in type azure.Config",
		"type: FILESYSTEM\nconfig: {directory: /x, prefix: p}":         "belongs at the top level; remove it to keep using the existing objects",
		"type: FILESYSTEM\nconfig: {drectory: /x}":                     "line 2: field drectory not found",
		"type: S3\nconfig: {ca_file: x}":                               "line 2: field ca_file not found in type s3.Config",
		"type: GCS\nconfig: {http_config: {bucket: b}}":                "line 2: field bucket not found in type exthttp.HTTPConfig",
		"type: GCS\nconfig: {secret_key: hush42}":                      "line 2: field secret_key not found in type gcs.Config",
		"config: {type: S3}":                                           `"type" is missing at the top level`,
		"type: S3\nconfig: {secret_key:hush42}":                        "line 2: field secret_key:<secret> not found",
		"type: S3\nconfig: {secret_key: a,hush42}":                     "line 2: field <secret> not found",
		"type: S3\nconfig: {insecure: hush42}":                         "line 2: cannot unmarshal !!str into bool",
		"type: S3\nconfig: {http_config: {idle_conn_timeout: hush42}}": "line 2: not a valid duration",
		"type: GCS\nconfig: {service_account: {key: hush42}}":          "line 2: cannot unmarshal !!map into string",
		"type: S3\nconfig: hush42":                                     "line 2: cannot unmarshal !!str into map",
		"type: S3\nconfig:\n  secret_key: *hush42":                     "line 3: yaml: unknown anchor",
		"type: S3\nconfig:\n  secret_key: @hush42":                     "line 3",
		"type: S3\nconfig: {region: a, region: hush42}":                `key "region" already set`,
		"hush42": "line 1: cannot unmarshal !!str",
		"type: S3\nconfig:\n  secret_key: ${hush42}":           "config.secret_key contains ${NAME}",
		"type: FILESYSTEM\nconfig: {directory: '/x/${PLACE}'}": "config.directory contains ${NAME}",
		"type: FILESYSTEM\nconfig: {directory: $hush42}":       "config.directory contains $NAME",
		"type: FILESYSTEM\nconfig: {directory: ~/x}":           "config.directory contains a leading ~",
		"type: S3\nconfig: {bucket: b-$STAGE}":                 "config.bucket contains $NAME",
		"type: S3\nconfig: {bucket_lookup_type: hush42}":       "line 2: unsupported bucket lookup type",
		"type: S3\nconfig: {sse_config: {kms_key_id: $KEY}}":   "config.sse_config.kms_key_id contains $NAME",
		"type: S3\nprefix: a/%STAGE%":                          "prefix contains %NAME%",
		"type: S3\n---\nprefix: hush42":                        "only one YAML document",
		"type: S3\nconfig:\n\tsecret_key: hush42":              "line 3 is indented with a tab",
		"type: FILESYSTEM\nprefix: ${PLACE:-p}":                "prefix contains ${NAME}",
	} {
		_, err := parseConfig([]byte(text))
		require.ErrorContains(t, err, want, text)
		require.NotContains(t, err.Error(), secret, text)
	}
}

func TestValidConfigs(t *testing.T) {
	t.Setenv("SECRET", "${literal}")
	for _, text := range []string{
		"type: AZURE\nconfig: {container: $root, client_secret: $ABC1}\nprefix: a%C3%BC\n---\n",
		"type: s3 # ${COMMENT}\nconfig: {secret_key: 'a${b}c', session_token: '$(SECRET)', bucket: 123}",
		"type: S3\nconfig: {bucket_lookup_type: path, put_user_metadata: {any: '${thing}'}, sse_config: {type: SSE-S3}, trace: null}\nprefix:",
		"type: AZURE\nconfig: {http_config: {idle_conn_timeout: 0s, tls_config: {ca_file: ''}}, pipeline_config: {try_timeout: 1m}}",
		"type: GCS\nconfig: {bucket: b, service_account: '', use_grpc: false, grpc_conn_pool_size: 0, chunk_size_bytes: 0, max_retries: 0}",
	} {
		_, err := parseConfig([]byte(text))
		require.NoError(t, err, text)
	}
}

func TestFilesystemLocation(t *testing.T) {
	t.Setenv("PLACE", "expanded")
	for config, object := range map[string]string{
		"config: {directory: %s}\nprefix: /p/": "p/x",
		"config: {directory: '%s/$(PLACE)'}":   "expanded/x",
		"config: {directory: %s, prefix: ''}":  "x",
	} {
		dir := t.TempDir()
		require.NoError(t, os.Mkdir(filepath.Join(dir, "expanded"), 0o755))
		b, log := openLogged(t, "type: FILESYSTEM\n"+config, dir)
		require.NoError(t, b.Upload(t.Context(), "x", strings.NewReader("")))
		require.FileExists(t, filepath.Join(dir, object))
		require.Empty(t, log)
	}
}

func TestConfigAsSaved(t *testing.T) {
	t.Setenv("PLACE", "größe")
	want := configFile{Type: "S3", Config: map[string]any{"secret_key": "pä ss"}, Prefix: "größe"}
	for name, file := range filetest.AsSaved("type: S3\nconfig:\n  secret_key: pä ss\nprefix: $(PLACE)\n") {
		c, err := parseConfig([]byte(file))
		require.NoError(t, err, name)
		require.Equal(t, want, c, name)
	}
}

func TestCheckConfigRejectsIncompleteFiles(t *testing.T) {
	for text, want := range map[string]string{
		"S3, config: {endpoint: e.invalid}":                                   "set config.bucket",
		"S3, config: {endpoint: e.invalid, bucket: 's3://name'}":              "set config.bucket",
		"S3, config: {bucket: name}":                                          "no s3 endpoint",
		"S3, config: {endpoint: e.invalid, bucket: name, secret_key: hush42}": "no s3 access_key",
		"GCS":                                "set config.bucket",
		"GCS, config: {bucket: 'gs://name'}": "set config.bucket",
		`GCS, config: {bucket: name, service_account: '{"private_key": "hush42"}'}`:   "whole key file",
		`GCS, config: {bucket: name, service_account: '{"type": "service_account"}'}`: "whole key file",
		"GCS, config: {bucket: name, http_config: {tls_config: {ca_file: none}}}":     "no such file",
		"AZURE, config: {container: c}":                                               "storage_account",
		"AZURE, config: {storage_account: a}":                                         "no container",
		"AZURE, config: {storage_account: a, container: c, client_secret: hush42}":    "set together",
		"AZURE, config: {storage_account: a, container: c, endpoint: ''}":             "config.endpoint",
		"FILESYSTEM": "missing directory",
	} {
		err := CheckConfig([]byte("{type: "+text+"}"), slog.Default())
		require.ErrorContains(t, err, want, text)
		require.NotContains(t, err.Error(), "hush42")
	}
}

// YAML takes the last line for the rest of the endpoint, which the provider quotes in its error.
func TestOpenHidesASecretInTheEndpoint(t *testing.T) {
	_, err := Open([]byte("type: S3\nconfig:\n  bucket: b\n  endpoint: 127.0.0.1:8000\n    session_token:hunter2\n"))
	require.ErrorContains(t, err, `"https://127.0.0.1"`)
	require.NotContains(t, err.Error(), "hunter2")
}

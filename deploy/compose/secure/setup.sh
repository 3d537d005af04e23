#!/usr/bin/env bash
# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0
#
# setup.sh [DIRECTORY]: generates a CA, certificates that are valid for a year, and passwords for
# compose.secure.yaml. The default directory is "secrets" next to this script. Needs openssl, and
# htpasswd from Debian's apache2-utils or Fedora's httpd-tools.
set -euo pipefail

for tool in openssl htpasswd; do
  command -v "$tool" >/dev/null || { echo "$tool is not installed" >&2 && exit 1; }
done
dir=${1:-$(dirname "$0")/secrets}
[ ! -e "$dir" ] || { echo "$dir already exists; remove it to generate new secrets" >&2 && exit 1; }

# The containers run as different users, so the files are readable by all. The top directory, which
# is not mounted, keeps out the other users of the host.
umask 022
mkdir -m 700 "$dir"
cd "$dir"
mkdir node haproxy grafana clients

new_key() {
  openssl ecparam -name prime256v1 -genkey -noout -out "$1"
  chmod 644 "$1"
}

# issue PATH SANS: writes PATH.crt and PATH.key, for use by both servers and clients.
issue() {
  new_key "$1.key"
  openssl req -new -key "$1.key" -subj /O=Deucalion |
    openssl x509 -req -CA ca.crt -CAkey ca.key -set_serial "0x$(openssl rand -hex 16)" -days 365 -sha256 -out "$1.crt" \
      -extfile <(printf 'subjectAltName=%s\nextendedKeyUsage=serverAuth,clientAuth\n' "$2")
}

new_key ca.key
openssl req -new -key ca.key -subj "/CN=Deucalion CA" |
  openssl x509 -req -signkey ca.key -days 365 -sha256 -out ca.crt \
    -extfile <(printf 'basicConstraints=critical,CA:true\nkeyUsage=critical,keyCertSign\n')
for part in node haproxy grafana clients; do cp ca.crt "$part"; done

issue node/node DNS:deucalion,DNS:node1,DNS:node2,DNS:node3,DNS:localhost
issue haproxy/haproxy DNS:haproxy,DNS:localhost
cat haproxy/haproxy.crt haproxy/haproxy.key >haproxy/haproxy.pem
issue clients/operator DNS:operator

cat >node/web.yml <<END
tls_server_config:
  cert_file: node.crt
  key_file: node.key
  client_ca_file: ca.crt
  client_auth_type: RequireAndVerifyClientCert
basic_auth_users:
END
# The .yml files below are for --http.config.file.
for user in grafana sender backup admin; do
  printf %s "$(openssl rand -hex 16)" >"clients/$user.password"
  hash=$(htpasswd -niB -C 10 "$user" <"clients/$user.password")
  echo "  $user: '${hash#*:}'" >>node/web.yml
  printf 'basic_auth: {username: %s, password_file: %s.password}\ntls_config: {ca_file: ca.crt}\n' "$user" "$user" >"clients/$user.yml"
done
cp clients/grafana.password grafana
echo 'tls_config: {ca_file: ca.crt, cert_file: operator.crt, key_file: operator.key}' >clients/operator.yml
echo 'tls_config: {ca_file: ca.crt, cert_file: node.crt, key_file: node.key}' >node/http.yml
echo "The credentials for clients are in $dir/clients."

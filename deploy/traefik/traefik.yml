# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0

# Install configuration for Traefik 3.7 or newer. The routes are in deucalion.yml.

global:
  checkNewVersion: false
  sendAnonymousUsage: false

entryPoints:
  deucalion:
    address: ":9090"
    # TLS to the clients, with the certificate in deucalion.yml.
    #http: {tls: {}}
    transport:
      respondingTimeouts:
        readTimeout: 24h # The default would end the upload of an import after a minute.

providers:
  file:
    filename: /etc/traefik/deucalion.yml

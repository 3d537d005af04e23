# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0

- {op: add, path: /spec/template/spec/containers/0/args/-, value: --web.config.file=/etc/web/web.yml}
- {op: add, path: /spec/template/spec/containers/0/args/-, value: --web.public-health-checks}
- {op: add, path: /spec/template/spec/containers/0/args/-, value: --web.roles.file=/etc/deucalion/roles.yml}
- {op: add, path: /spec/template/spec/containers/0/startupProbe/httpGet/scheme, value: HTTPS}
- {op: add, path: /spec/template/spec/containers/0/livenessProbe/httpGet/scheme, value: HTTPS}
- {op: add, path: /spec/template/spec/containers/0/readinessProbe/httpGet/scheme, value: HTTPS}
- {op: add, path: /spec/template/spec/containers/0/volumeMounts/-, value: {name: web, mountPath: /etc/web, readOnly: true}}
- {op: add, path: /spec/template/spec/containers/0/volumeMounts/-, value: {name: tls, mountPath: /etc/tls, readOnly: true}}
- {op: add, path: /spec/template/spec/containers/0/volumeMounts/-, value: {name: scrape, mountPath: /etc/scrape, readOnly: true}}
- {op: add, path: /spec/template/spec/volumes/-, value: {name: web, secret: {secretName: deucalion-web}}}
- {op: add, path: /spec/template/spec/volumes/-, value: {name: tls, secret: {secretName: deucalion-tls}}}
- {op: add, path: /spec/template/spec/volumes/-, value: {name: scrape, secret: {secretName: deucalion-scrape}}}

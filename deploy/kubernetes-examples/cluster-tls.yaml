# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0

# Helm values that make the nodes authenticate each other with a certificate instead of the cluster
# key. Without Helm, pass a file like cluster-tls.yml below to --cluster.tls-config, in place of the
# flag for the key. Mount the Secret without subPath, so that renewals reach the pod.
#
# This resource makes cert-manager create the Secret. Keep "usages", because the default lacks
# "client auth".
#
#   apiVersion: cert-manager.io/v1
#   kind: Certificate
#   metadata: {name: deucalion-nodes, namespace: monitoring}
#   spec:
#     secretName: deucalion-nodes-tls
#     dnsNames: ["*.deucalion-nodes.monitoring.svc"]
#     usages: [digital signature, key encipherment, server auth, client auth]
#     issuerRef: {name: internal-ca, kind: Issuer}
#
# A certificate does not have to contain the node's address. client_allowed_sans must list a name of
# every node, including the node itself, and of both certificates if a node has separate ones for its
# server and its client. Names are compared literally, even wildcards. To change the CA, add the new
# one to the CA file on all nodes before you replace any certificate.
extraArgs: [--cluster.tls-config=/etc/deucalion/cluster-tls.yml]
extraVolumes: [{name: cluster-tls, secret: {secretName: deucalion-nodes-tls}}]
extraVolumeMounts: [{name: cluster-tls, mountPath: /etc/cluster-tls, readOnly: true}]
extraFiles:
  cluster-tls.yml: |
    tls_server_config:
      cert_file: /etc/cluster-tls/tls.crt
      key_file: /etc/cluster-tls/tls.key
      client_ca_file: /etc/cluster-tls/ca.crt
      client_auth_type: RequireAndVerifyClientCert
      client_allowed_sans: ["*.deucalion-nodes.monitoring.svc"]
    tls_client_config:
      cert_file: /etc/cluster-tls/tls.crt
      key_file: /etc/cluster-tls/tls.key
      ca_file: /etc/cluster-tls/ca.crt

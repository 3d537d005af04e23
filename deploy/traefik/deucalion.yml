# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0

# Load balancer for three nodes, for Traefik 3.7 or newer. Put the names of your nodes into the list
# of servers, and install the file as /etc/traefik/deucalion.yml, next to traefik.yml.
#
# For TLS to the clients and to the nodes, enable all lines in both files that have no space after
# the "#", and change http to https in the list of servers.
#
# If the nodes serve under a path, such as /prometheus, put it in front of both paths of the checks.
#
# The certificate of each node must have the name under which this file lists the node. Nodes with
# passwords need --web.public-health-checks, or no check passes.
#
# Unlike HAProxy, Traefik has these limits:
#
#   - Writes and admin calls are not retried. A write to a failed node gets status 502, 503 or 504.
#   - A request that is running on a node when it freezes or loses power waits until its client gives
#     up. One that reaches a node just as it is cut off waits for about 10 s.
#   - A client that stalls in the middle of a request is disconnected only after 24 hours.
#   - If all ten attempts of a read are refused, the client gets status 502 instead of 503.
#   - A node's own status 500 counts as a closed connection. A read is then retried, and a write gets
#     status 502 without the node's message.
#   - The fallback also tries nodes that are loading their data, so a few queries can run out of
#     attempts.

#tls: {stores: {default: {defaultCertificate: {certFile: /etc/traefik/node.pem, keyFile: /etc/traefik/node-key.pem}}}}

http:
  routers:
    deucalion-admin:
      entryPoints: [deucalion]
      rule: PathRegexp(`/api/v[12]/admin/`)
      priority: 3
      service: deucalion-admin
    # Only reads are retried, and only if their body is below 1 MB, because the retry middleware
    # rejects large bodies. Do not add writes: it responds with status 200 if a request is canceled
    # between two attempts.
    deucalion-read:
      entryPoints: [deucalion]
      rule: >-
        Method(`GET`) || Method(`HEAD`) || HeaderRegexp(`Content-Length`, `^[0-9]{1,6}$`)
        && PathRegexp(`/api/v1/(query|label|series|search|format_query|parse_query|read)`)
      priority: 2
      middlewares: [deucalion-retry-status, deucalion-retry]
      service: deucalion
    deucalion-write:
      entryPoints: [deucalion]
      rule: Method(`POST`) && PathRegexp(`/api/v1/(write|import/prometheus|otlp/v1/metrics)$`)
      priority: 2
      middlewares: [deucalion-retryable]
      service: deucalion
    deucalion:
      entryPoints: [deucalion]
      rule: PathPrefix(`/`)
      priority: 1
      service: deucalion

  middlewares:
    # With this header, a node responds with 502 if another node may succeed. A query that has timed
    # out gets 503, and must not run again.
    deucalion-retry-status:
      headers:
        customRequestHeaders:
          X-Deucalion-Retry-Status: "502"
    # Traefik reports 500 if a node closes a connection just as a request is about to use it. OTLP
    # senders would drop their samples.
    deucalion-retryable:
      errors: {status: ["500"], statusRewrites: {"500": 502}, service: noop@internal}
    # The attempts outlast the time that the checks need to notice a fault.
    deucalion-retry:
      retry:
        attempts: 10
        initialInterval: 100ms
        status: ["500", "502", "504"] # Traefik reports 504 if it cannot connect in time.
        retryNonIdempotentMethod: true
        # Network errors have those statuses too. Without this option, or with a timeout, Traefik
        # 3.7.1 sometimes gives the client a node's error with status 200.
        disableRetryOnNetworkError: true
    # A node without a quorum then serves reads from its local state, with a warning. Unlike
    # X-Deucalion-Consistency, this header does not replace a level that the client has chosen.
    deucalion-allow-local:
      headers:
        customRequestHeaders:
          X-Deucalion-Server: "fallback:traefik"

  services:
    # A fallback gets requests only while no node is ready.
    deucalion:
      failover:
        service: deucalion-ready
        fallback: deucalion-running
    deucalion-ready:
      loadBalancer:
        servers: &nodes
          - url: http://node1:9090
          - url: http://node2:9090
          - url: http://node3:9090
        healthCheck: &ready {path: /-/ready, interval: 500ms, timeout: 2s}
        serversTransport: deucalion
        # If Traefik flushes a response that it is about to retry, the client gets status 200.
        # Streams are still flushed at once.
        responseForwarding: &no-flush {flushInterval: 1h}
    deucalion-running:
      middlewares: [deucalion-allow-local]
      loadBalancer:
        servers: *nodes
        healthCheck: &running {path: /-/healthy, interval: 500ms, timeout: 2s}
        serversTransport: deucalion
        responseForwarding: *no-flush

    deucalion-admin:
      failover:
        service: deucalion-admin-ready
        fallback: deucalion-admin-running
    deucalion-admin-ready:
      loadBalancer: {servers: *nodes, healthCheck: *ready, serversTransport: deucalion-admin}
    deucalion-admin-running:
      loadBalancer: {servers: *nodes, healthCheck: *running, serversTransport: deucalion-admin}

  serversTransports:
    deucalion:
      #rootCAs: [/etc/traefik/ca.pem]
      forwardingTimeouts: {dialTimeout: 1s}
      # With HTTP/2, a node that closes a connection would fail the writes that arrive on it.
      disableHTTP2: true
    deucalion-admin:
      #rootCAs: [/etc/traefik/ca.pem]
      forwardingTimeouts: {dialTimeout: 1s}
      # On a reused connection, Traefik would repeat an admin call that has the method GET.
      maxIdleConnsPerHost: -1
      disableHTTP2: true

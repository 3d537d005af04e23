# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0

# After a change, run "go test -C test/deploy/manifests -update". It generates files/defaults.json and
# docs/reference/helm-values.md from this file.

# The chart has not run on the following platforms. Its support for them follows their documentation,
# and the tests check only the rendered objects. For OpenShift, GKE Autopilot and service meshes, see
# the values openShift, backup.resources and serviceMesh.
#
# "helm template" and Argo CD do not let the chart look at the installed release:
#
#   - The chart cannot refuse a new name, a new volume size or an unsafe scale-down.
#   - "kubectl apply" does not wait for the check. Apply the output of
#     "--show-only templates/check.yaml" first, wait for that Job, and then apply the output of
#     "--no-hooks".
#   - Argo CD runs the check before each sync, including the first, so your Secrets must exist by then.
#   - null can get lost on its way through Argo CD or a parent chart. To remove a default from affinity
#     or a security context, write false.
#   - With server-side apply, Argo CD reports an HTTPRoute as OutOfSync if httpRoute.matches or
#     httpRoute.filters omit a field that has a default.

## Nodes

image:
  # The image of the nodes, without its tag.
  repository: deucalion
  # Defaults to the chart's `appVersion`.
  tag: ""
  # As `imagePullPolicy` in a container's spec.
  pullPolicy: ""

# The number of nodes: 3 or 5, each on its own machine. A single node tolerates no failure, and 0
# stops the cluster. After `kubectl scale`, Helm 4 needs `--force-conflicts` to change this value.
replicas: 3

# The ordinal of the surviving pod during a forced recovery, and otherwise -1. It creates a suspended
# CronJob that runs `deucalion recover` on that pod's volume, and makes `replicas: 1` start that pod.
recoverPod: -1

# The resources of each node. `GOMEMLIMIT` is derived from the memory limit.
resources:
  requests: {cpu: "1", memory: 2Gi}
  limits: {memory: 4Gi}

storage:
  # The size of each node's volume. A later change needs the steps for larger volumes in the guide.
  size: 50Gi
  # Defaults to the default storage class. `-` selects volumes without a class.
  className: ""

# How long to keep samples, such as `30d`. If empty, the server's default applies.
retention: ""

# The name of an existing Secret whose `objstore.yml` entry configures long-term storage. If you also
# set `config`, it must define `external_labels`.
objstore: ""

# Whether the nodes accept remote write. If empty, they do not. To turn it off after it was on,
# set `false`, or the update stops at its first pod. A flag in `extraArgs` takes precedence.
enableRemoteWriteReceiver: ""

# Additional flags for every node. The probes, jobs and routes follow a path prefix in
# `--web.external-url` or `--web.route-prefix`.
extraArgs: []

## Jobs, rules and alerts

kubernetesMonitoring:
  # Scrapes the API servers, kubelets, cAdvisor, and annotated pods and services. This creates two
  # ClusterRoles, and a service account that can only read metrics. Its token does not expire. To
  # replace it, delete the Secret `NAME-scraper`, and upgrade the release.
  enabled: false
  # The dashboards and rules that the `job` labels should suit: `community` for those written for
  # the chart prometheus-community/prometheus, or `kube-prometheus`. The latter also need the
  # recording rules of that project in `ruleFiles`.
  jobLabels: community
  # Verifies the kubelets' certificates with the cluster's CA. Many clusters have self-signed ones.
  verifyKubelets: false
  # Changes to these jobs, by job name. `false` removes a job. The lists in a map are appended to
  # those of the job, and its other settings replace the job's. The jobs are `kubernetes-api-servers`,
  # `kubernetes-nodes`, `kubernetes-nodes-cadvisor`, `kubernetes-pods` and
  # `kubernetes-service-endpoints`.
  jobs: {}

# Additional entries for `scrape_configs`, as a list, or as text that is rendered as a template.
extraScrapeConfigs: ""

# Additional rule files by file name, each as a map or as text.
ruleFiles: {}

# Whether the nodes evaluate `deucalion-alerts.yml`, the alerts about the cluster itself. `auto` means
# `true`, unless the release was installed without them, your rule files have them, or you set
# `config`. With `config`, also list the file in its `rule_files`.
clusterAlerts: auto

# Entries for `alerting.alertmanagers`.
alertmanagers: []

# Entries for `remote_write`.
remoteWrite: []

# Other settings of `prometheus.yml`, such as `global` or `remote_read`. Maps are merged, and lists
# are appended.
extraConfig: {}

# Further files in `/etc/deucalion` by file name, such as a retention policy. They are stored in a
# ConfigMap, so mount passwords with `extraVolumes` instead.
extraFiles: {}

# Replaces the default `prometheus.yml`, including the job `deucalion` and the list of rule files. The
# values above still add to it. With TLS or passwords, your own job `deucalion` needs `scheme`,
# `tls_config` and `basic_auth`.
config: ""

# Replaces the default `rules.yml`, which has the dead man's switch.
rules: ""

configCheck:
  # Runs `deucalion check config` with the new image, flags and files before an upgrade or a
  # rollback changes anything. It sees only the ConfigMaps and Secrets that already exist or are in
  # `extraObjects`, so turn it off if a container or a controller creates a needed file later.
  enabled: true
  # The resources of that Job.
  resources:
    requests: {cpu: 10m, memory: 64Mi}
    limits: {memory: 1Gi}

## Security

# The name of an existing Secret whose `cluster.key` entry holds the cluster key. If empty, the chart
# creates the Secret and the nodes generate the key. Neither is used if `extraArgs` has
# `--cluster.tls-config` or `--cluster.key-file`. Before you change this value, copy the current key
# into the new Secret.
keySecret: ""

web:
  # The name of an existing Secret whose `web.yml` entry is passed to `--web.config.file`. The probes
  # are exempt from its passwords.
  configSecret: ""
  # The name of an existing Secret with `tls.crt`, `tls.key` and `ca.crt`, as cert-manager creates it.
  # It is mounted at `/etc/tls`, where `web.yml` must refer to it. Probes, scrapes and backups then
  # use HTTPS.
  tlsSecret: ""
  # A DNS name in that certificate, which scrapes and backups verify. Defaults to the name of the
  # Service.
  serverName: ""
  # The name of an existing Secret with the `username` and `password` for scraping the nodes. The user
  # needs the role `read`.
  scrapeSecret: ""
  # The contents of the roles file. If empty, roles are not enforced.
  roles: ""

serviceAccount:
  # Set this to `false` to use an existing service account. The chart still binds its roles to it.
  create: true
  # Defaults to the name of the StatefulSet. It is required if `create` is `false`. Change it only
  # while all pods are ready, because the old pods have no rights during that rollout.
  name: ""
  # The annotations of the service account, as for a workload identity.
  annotations: {}

rbac:
  # Set this to `false` to create the roles and their bindings yourself. With `kubernetesMonitoring`,
  # the account `NAME-scraper` must be able to `get` `nodes/metrics` and the URL `/metrics`.
  create: true
  # Further rules for the ClusterRole, for the service discovery of your own jobs.
  extraClusterRules: []

## Network

service:
  # The type of the Service for clients.
  type: ClusterIP
  # Its port.
  port: 9090
  # Its node port. With 0, Kubernetes chooses one.
  nodePort: 0
  # Its annotations.
  annotations: {}
  # Its additional labels.
  labels: {}
  # As in a Service's spec.
  clusterIP: ""
  externalIPs: []
  externalTrafficPolicy: ""
  ipFamilies: []
  ipFamilyPolicy: ""
  loadBalancerClass: ""
  loadBalancerIP: ""
  loadBalancerSourceRanges: []
  sessionAffinity: ""

networkPolicy:
  # Creates a NetworkPolicy that admits everyone to the HTTP port, and only the nodes to the cluster
  # port. If your namespace denies egress, let the nodes reach each other on ports 9090 and 9190, DNS,
  # the Kubernetes API and their targets, and let the backup Jobs reach the nodes.
  enabled: true
  # Further rules, as in the `ingress` of a NetworkPolicy.
  extraIngress: []

# `istio` or `linkerd` adapts the NetworkPolicy, the Services and the pods to that mesh. It does not
# add the pods to the mesh. Sidecars need Istio 1.24 or Linkerd 2.15. Every pod in the mesh can then
# reach port 9190, which the cluster key still protects. Istio treats port 9090 as TCP, so its HTTP
# routes and authorization rules do not apply there.
serviceMesh: ""

ingress:
  # Creates an Ingress for the Service. **Anyone who reaches it can read all samples**, and use every
  # enabled API, unless you set up passwords.
  enabled: false
  # The class of the Ingress.
  ingressClassName: ""
  # Another name for `ingressClassName`.
  className: ""
  # Host names with an optional path, or maps with `host` and `paths`. If empty, the Ingress matches all hosts.
  hosts: []
  # Defaults to the path prefix of the nodes.
  path: ""
  # As in an Ingress.
  pathType: Prefix
  tls: []
  annotations: {}
  labels: {}

httpRoute:
  # Creates an HTTPRoute of the Gateway API for the Service. The warning for the Ingress applies too.
  enabled: false
  # The gateways. At least one is required.
  parentRefs: []
  # Defaults to the path prefix of the nodes.
  matches: []
  # As in an HTTPRoute.
  filters: []
  hostnames: []
  annotations: {}
  labels: {}

serviceMonitor:
  # Creates a ServiceMonitor, so that a separate Prometheus managed by the Operator scrapes the nodes.
  enabled: false
  # Its scrape interval.
  interval: 15s
  # The labels by which that Prometheus selects it.
  labels: {}

## Pods

# Additional environment variables, as in a container's spec.
env: []
envFrom: []

# Additional volumes, as in a pod's spec. The Jobs for checks, backups and restores mount them too.
extraVolumes: []
# Additional mounts of the node's container.
extraVolumeMounts: []
# Additional containers, as in a pod's spec.
extraContainers: []
# Containers that run before the node starts.
extraInitContainers: []

# Additional metadata of the pods.
podLabels: {}
podAnnotations: {}

# As in a pod's spec.
imagePullSecrets: []
nodeSelector: {}
tolerations: []
priorityClassName: ""

# Replaces the default, which prefers different zones. A constraint without a `labelSelector` selects
# the nodes.
topologySpreadConstraints: []

# Each key replaces that of the default. `null` removes it, and so does `false` unless the field is
# a Boolean. By default, at most one pod runs on a machine; `podAntiAffinity: false` allows more.
affinity: {}
# Like `affinity`. By default, pods run as user 65534.
podSecurityContext: {}
# Like `affinity`. By default, the container has no privileges and a read-only root.
securityContext: {}
# If `true`, the pods have no default user and groups, because OpenShift assigns them. `auto` means
# `true` if the cluster has the API `security.openshift.io/v1`. Set `true` with `helm template`, and
# `false` if you grant the service account a constraint such as `anyuid`.
openShift: auto

# A deleted pod keeps running while the quorum needs it, for at most this time minus 90 seconds.
terminationGracePeriodSeconds: 600

## Backup and restore

backup:
  # Creates a CronJob that runs `deucalion backup`. It needs `--web.enable-admin-api` in `extraArgs`,
  # and either `objstore` or `existingClaim`.
  enabled: false
  # When to back up, in the format of cron. The alerts expect a backup every day, week, month or year,
  # depending on this value. For another interval, add `--backup.interval` to the nodes' `extraArgs`.
  schedule: 0 2 * * *
  # The name of an existing Secret whose `objstore.yml` entry describes the bucket of the backups.
  objstore: ""
  # The name of an existing PersistentVolumeClaim that holds the backups.
  existingClaim: ""
  # The number of backups to keep. 0 keeps all.
  keep: 30
  # The name of an existing Secret with the `username` and `password` of a user with the role `backup`.
  credentialsSecret: ""
  # Additional flags, such as `--no-self-contained`.
  extraArgs: []
  # If not 0, a backup or a restore fails after this time, even if it makes progress. One that stalls
  # ends by itself. 43200 counts as 0, because `--reuse-values` keeps that default of earlier charts.
  activeDeadlineSeconds: 0
  # If set, a backup or a restore keeps its temporary copies of blocks in a new volume of this size,
  # instead of on the machine's disk. If Kubernetes evicts such a pod for lack of disk space, set at
  # least twice the size of your largest block.
  tempVolumeSize: ""
  # The storage class of that volume. Defaults to `storage.className`.
  tempVolumeClassName: ""
  # The resources of a backup or a restore. On GKE Autopilot, `ephemeral-storage` defaults to 8Gi
  # unless `tempVolumeSize` is set.
  resources:
    requests: {cpu: 100m, memory: 256Mi}
    limits: {memory: 2Gi}

restore:
  # Creates a suspended CronJob that runs `deucalion restore` on the location in `backup`. It runs
  # only if you create a Job from it.
  enabled: false
  # The name of an existing Secret with the `username` and `password` of a user with the role `admin`.
  credentialsSecret: ""
  # Additional flags, such as `--backup=NAME`.
  extraArgs: []

## Names and other objects

# The label `app.kubernetes.io/name`, which is also appended to the names of the objects. By default,
# both are the name of the release, so set it in a subchart. It cannot change after the installation.
nameOverride: ""
# The name of the objects. It cannot change after the installation.
fullnameOverride: ""

# Additional Kubernetes objects, each as a map or as text. They are rendered as templates.
extraObjects: []

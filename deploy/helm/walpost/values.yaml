image:
  # The chart of a release names the published image. In a clone, name one that you built from the Dockerfile.
  repository: walpost
  # Defaults to the chart's appVersion. Quote it, because YAML reads 0123456 and 1234e56 as other numbers.
  tag: ""
  # Pins the image, as in sha256:….
  digest: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# The name of the release's objects. Defaults to RELEASE-walpost.
fullnameOverride: ""

# In WAL mode, one replica publishes and the others stand by. In poll mode, up to 16 replicas share the work.
replicaCount: 2

# The content of walpost.toml; see docs/configuration.md. It is stored in an annotation, so keep passwords out of it.
config:
  source: {}
  #   mode: wal
  #   url: postgres://walpost@postgres:5432/app?sslmode=verify-full
  outbox:
    - table: public.outbox
      # Recommended for a new outbox. The header then has each event's type.
      # layout: debezium
      # type_header: eventType
  sink:
    type: kafka
    # kafka:
    #   bootstrap.servers: kafka:9092
  http:
    # The probes and the PodMonitor use this port. Use "[::]:9464" in an IPv6 cluster.
    listen: "0.0.0.0:9464"
  log:
    format: json

# Several relays in one release; see docs/several-relays.md. Each entry overrides the other values of this file for one
# relay: maps are merged, and a list is replaced. By default, config.name is the entry's name, and config.source.slot is
# that name after walpost_. If this is empty, the release has one relay.
relays: {}
#   eu:
#     config: { source: { url: "postgres://walpost@postgres:5432/shop_eu" } }
#   us:
#     config: { source: { url: "postgres://walpost@postgres:5432/shop_us" } }

secret:
  # An existing Secret. Its keys appear as files in /run/secrets/walpost, for settings such as source.password_file.
  name: ""
  # Environment variables, each with the key of the Secret that holds its value. A change takes effect at a restart.
  # Prefer files for passwords, because a variable keeps the final line break of a password.
  env: {}
  #   WALPOST_HTTP__TOKEN: http-token

init:
  # Runs `walpost init` in a Job before each installation and upgrade. The relay's role suffices after the migration of
  # docs/migrations.md.
  enabled: false
  # Its options, such as [--with-outbox, --grant-to, walpost] for an administrator's role.
  args: []
  # Further variables, and a Secret to mount at /run/secrets/job, for a role with more privileges than the relay's.
  extraEnv: []
  secretName: ""
  # Further annotations of the Job, such as helm.sh/hook-weight or those of Argo CD.
  annotations: {}
  # Fails the Job after this long. 0 sets no limit.
  activeDeadlineSeconds: 0
  # An existing service account for the Job, instead of the relay's.
  serviceAccountName: ""
job:
  # A command for `helm template -s templates/job.yaml`; see docs/deploy.md. Do not keep it in a values file.
  args: []
  extraEnv: []
  secretName: ""

# Further entries for the container's env and volumeMounts, and for the pod's volumes.
extraEnv: []
extraVolumeMounts: []
extraVolumes: []
# Secrets or ConfigMaps whose keys become environment variables.
envFrom: []
# Containers beside the relay and each Job, such as a Cloud SQL proxy. Needs Kubernetes 1.29. Give each a
# startupProbe, and its own securityContext.
sidecars: []

# The Deployment's strategy. By default, each old pod stays until a new one is ready. If Helm sees that a setting has
# changed which all polling instances must share, it uses Recreate. Without init.enabled, it refuses instead.
strategy: {}

# Raise the memory limit together with config.limits.
resources:
  requests: { cpu: 100m, memory: 128Mi }
  limits: { memory: 512Mi }

# Keep it longer than config.stop.timeout_ms.
terminationGracePeriodSeconds: 60
# A rollout keeps the old pod until the new one has been ready for this long. The relay exits on a fatal error at
# startup, so such an error stops the rollout.
minReadySeconds: 15

podSecurityContext:
  runAsNonRoot: true
  runAsUser: 999
  runAsGroup: 999
  # Lets the relay read the Secret's files, which are not world-readable.
  fsGroup: 999
  seccompProfile: { type: RuntimeDefault }
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: { drop: [ALL] }

# An existing service account, such as one with a cloud role. The relay does not use the Kubernetes API.
serviceAccountName: ""
serviceAccount:
  # Creates that account instead, by default with the release's name. The init Job gets another, which ends in -init.
  create: false
  annotations: {}
podAnnotations: {}
podLabels: {}
priorityClassName: ""
nodeSelector: {}
tolerations: []
# By default, the replicas prefer different nodes.
affinity: {}
topologySpreadConstraints: []

# These two need the Prometheus Operator. Give them the labels that your Prometheus selects.
podMonitor:
  # Scrapes every replica, including standbys. Sends the token if secret.env has WALPOST_HTTP__TOKEN.
  enabled: false
  labels: {}
  interval: 15s
prometheusRule:
  # The rules cover every relay that Prometheus scrapes, so enable them in one release only.
  enabled: false
  labels: {}
  # Alerts to omit, for example to replace them with rules that have other thresholds.
  exclude: []

# Quote a name or a setting that YAML would read as a number or a boolean, such as "0123", "2024.10", "no" or "9223372036854775807".

image:
  # Required, such as registry.example.com/ottla.
  repository: ""
  # The default is the chart's appVersion. A digest can follow: 1.2.3@sha256:...
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# The prefix of all object names. The default is the release name. Fixed at installation.
fullnameOverride: ""
# Follows the release name in the default prefix, and is the label app.kubernetes.io/name. Fixed at installation.
nameOverride: ""
# Labels for every object and pod. Selectors and volume claims do not get them.
commonLabels: {}
# From `ottla random-uuid`. The default is derived from the namespace and the name. Fixed at installation.
clusterId: ""
# Fixed at installation.
clusterDomain: cluster.local

# For new topics, including the internal ones. min.insync.replicas starts at 2 if this is at least 3.
replicationFactor: 3
# More settings of server.properties, such as `num.partitions: 6`. Passwords, keys and JAAS settings go into a Secret, not the pod.
# The chart turns balancing on. `cluster.balance.mode: advise` overrides that.
config: {}
# text or json.
logFormat: text

brokers:
  replicas: 3
  storage:
    size: 20Gi
    # Empty for the default StorageClass.
    className: ""
  # Leave headroom in a CPU limit, because a broker that stalls for 1.5 s is fenced.
  # A broker sizes its buffers and caches by its memory limit, or without one by the Kubernetes node's memory.
  resources:
    requests: {cpu: 500m, memory: 1Gi}
  nodeSelector: {}
  tolerations: []
  # Replaces the default, which prefers a different Kubernetes node for each pod.
  affinity: {}
  # The default labelSelector matches these pods. A constraint for racks.label replaces that of racks.enabled.
  topologySpreadConstraints: []

controllers:
  # 1, 3 or 5. Fixed at installation.
  replicas: 3
  # If false, the first brokers are also the controllers, and the values below are unused. Fixed at installation.
  dedicated: false
  storage:
    size: 5Gi
    className: ""
  resources:
    requests: {cpu: 250m, memory: 256Mi}
  nodeSelector: {}
  tolerations: []
  affinity: {}
  topologySpreadConstraints: []

racks:
  # Spreads the pods over the zones, and sets broker.rack to the zone.
  enabled: false
  # A node label that is copied to pods. Kubernetes 1.35 and later copy this one.
  label: topology.kubernetes.io/zone

service:
  # For the Service that clients in Kubernetes bootstrap from.
  annotations: {}
  headlessAnnotations: {}

# One Service for each broker. In host and annotations, {id} stands for the broker's id.
external:
  enabled: false
  # NodePort, LoadBalancer, or ClusterIP behind your own gateway.
  type: NodePort
  # The advertised host. It must contain {id}, except with NodePort, where the default is the Kubernetes node's address.
  host: ""
  # Instead of host: broker N advertises entry N, which is HOST, HOST:PORT or [IPV6]:PORT. In annotations, {host} stands for its host.
  # A change restarts the brokers, so list spare entries if you plan to add brokers.
  addresses: []
  # The advertised port with LoadBalancer and ClusterIP.
  port: 9095
  # Broker N gets this node port plus N.
  firstNodePort: 30092
  annotations: {}
  loadBalancerSourceRanges: []
  # One more Service of the same type, which selects every ready broker.
  bootstrap:
    enabled: false
    # 0 for firstNodePort minus 1.
    nodePort: 0
    annotations: {}
  tls:
    # A Secret with tls.crt and tls.key for this listener alone. It also works without tls.secretName.
    secretName: ""
    # A Secret with ca.crt. External clients then log in with a certificate from that CA, instead of SASL.
    clientCaSecretName: ""

tls:
  # A Secret with tls.crt, tls.key and ca.crt. It turns on TLS for every listener.
  secretName: ""
  # none, or required: clients and nodes need a certificate from ca.crt, in addition to SASL if that is on.
  clientAuth: none
  # Certificate subjects, such as CN=kafka. They turn on ACLs. Without SASL, the first must be the subject of tls.crt.
  superUsers: []

sasl:
  # A Secret with the password of each super user under that user's name. It turns on SASL and ACLs for every listener.
  secretName: ""
  # The nodes and the Jobs log in as the first one.
  superUsers: [admin]

tieredStorage:
  # Such as s3://bucket/prefix. It turns on tiered storage.
  url: ""
  region: ""
  endpoint: ""
  # A Secret with variables, such as AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY.
  secretName: ""

# Runs `ottla backup create --every` in a Deployment, with the login of the Jobs.
backup:
  # Such as s3://bucket/prefix, or a directory in extraVolumeMounts. It turns on the backup.
  url: ""
  region: ""
  endpoint: ""
  # A Secret with variables, such as AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY.
  secretName: ""
  # An existing account with access to the bucket. The default is that of the brokers.
  serviceAccountName: ""
  every: 1m
  # Older points are deleted. Empty to keep all.
  keep: 30d
  # Regular expressions. The default is every topic.
  topics: []
  excludeTopics: []
  # Bytes per second, such as 50MB.
  throttle: ""
  # More flags, such as --store-config=/etc/store/store.properties.
  extraArgs: []
  extraVolumes: []
  extraVolumeMounts: []
  resources:
    requests: {cpu: 250m, memory: 256Mi}

schemaRegistry:
  # Serves the schema registry on port 8081 of the client Service, with the TLS and SASL of the other listeners.
  enabled: false

rest:
  # Serves the REST API on port 8082 of the client Service, with the TLS and SASL of the other listeners.
  enabled: false

monitoring:
  serviceMonitor:
    # Needs the Prometheus Operator.
    enabled: false
    interval: 30s
    labels: {}
    # Required with SASL: a Secret with the username and password of a user who may describe the cluster.
    # Required with tls.superUsers and without SASL: a Secret with such a user's tls.crt and tls.key.
    secretName: ""

# `ottla apply` runs after each install and upgrade if resources is not empty.
apply:
  # The file's content: scope, topics, users, acls, quotas, groups and brokerDefaults.
  resources: {}
  # A Secret with the variables that the users' passwordEnv fields name.
  secretName: ""
  # Passes --prune, which deletes what the file owns and does not list. It implies allowDataLoss.
  prune: false
  # Confirms changes that can delete records of an existing topic, such as a lower retention.ms, and more partitions for a
  # compacted topic. Otherwise they fail the Job.
  allowDataLoss: false

# Keeps an upgrade or rollback from removing a broker with replicas. Once the release exists, it needs a cluster that responds.
scaleDownGuard:
  enabled: true
  # Decommissions such brokers first, and lifts their cordons when they return. If false, the change is rejected.
  drain: true

# The Jobs and the test pod.
jobs:
  resources:
    requests: {cpu: 50m, memory: 64Mi}

rollout:
  # How long a restarted node runs before its pod can be ready. DNS caches drop its previous address in this time.
  # A broker skips this pause while no other broker is ready.
  minReadySeconds: 30
  # How long a broker delays its shutdown while it is in the ISR of an under-replicated partition.
  stopDelaySeconds: 120

networkPolicy:
  # Opens the controller and replication ports only to this release's pods.
  enabled: false
  # The peers that may reach the client, registry and REST ports, and the HTTP port. An empty list allows all.
  clients: []
  http: []

serviceAccount:
  # If false, the pods use an existing account.
  create: true
  # The default is the prefix of the object names, or `default` if create is false.
  name: ""
  annotations: {}

# On OpenShift, set the three ids to null.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 1000
  runAsGroup: 1000
  fsGroup: 1000
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}

# These apply to brokers and controllers.
podLabels: {}
podAnnotations: {}
priorityClassName: ""
extraEnv: []
extraVolumes: []
extraVolumeMounts: []

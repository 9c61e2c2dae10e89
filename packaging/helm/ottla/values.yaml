image:
  # Required, such as registry.example.com/ottla.
  repository: ""
  # The default is the chart's appVersion. A digest can follow: 1.2.3@sha256:...
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# The prefix of all object names. The default is the release name. Fixed at installation.
fullnameOverride: ""
# From `ottla random-uuid`. The default is derived from the namespace and the name. Fixed at installation.
clusterId: ""
# Fixed at installation.
clusterDomain: cluster.local

# For new topics, including the internal ones. min.insync.replicas starts at 2 if this is at least 3.
replicationFactor: 3
# More settings of server.properties, such as `num.partitions: 6`. Passwords, keys and JAAS settings go into a Secret, not the ConfigMap.
config: {}
# text or json.
logFormat: text

brokers:
  replicas: 3
  storage:
    size: 20Gi
    # Empty for the default StorageClass.
    className: ""
  # A CPU limit is rejected, because a broker that is throttled for 1.5 s is fenced.
  # A broker sizes its buffers and caches by its memory limit, or without one by the Kubernetes node's memory.
  resources:
    requests: {cpu: 500m, memory: 1Gi}
  nodeSelector: {}
  tolerations: []
  # Replaces the default, which prefers a different Kubernetes node for each pod.
  affinity: {}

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

racks:
  # Spreads the pods over the zones, and sets broker.rack to the zone.
  enabled: false
  # A node label that is copied to pods. Kubernetes 1.35 and later copy this one.
  label: topology.kubernetes.io/zone

# One Service for each broker. In host and annotations, {id} stands for the broker's id.
external:
  enabled: false
  # NodePort, LoadBalancer, or ClusterIP behind your own gateway.
  type: NodePort
  # The advertised host. It must contain {id}, except with NodePort, where the default is the Kubernetes node's address.
  host: ""
  # The advertised port with LoadBalancer and ClusterIP.
  port: 9095
  # Broker N gets this node port plus N.
  firstNodePort: 30092
  annotations: {}
  loadBalancerSourceRanges: []

tls:
  # A Secret with tls.crt, tls.key and ca.crt. It turns on TLS for every listener.
  secretName: ""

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

schemaRegistry:
  # Serves the schema registry on port 8081 of the client Service, with the TLS and SASL of the other listeners.
  enabled: false

monitoring:
  serviceMonitor:
    # Needs the Prometheus Operator.
    enabled: false
    interval: 30s
    labels: {}
    # Required with SASL: a Secret with the username and password of a user who may describe the cluster.
    secretName: ""

# `ottla apply` runs after each install and upgrade if resources is not empty.
apply:
  # The file's content: topics, users, acls and quotas.
  resources: {}
  # A Secret with the variables that the users' passwordEnv fields name.
  secretName: ""
  # Passes --prune, which deletes what the file does not list. It implies allowDataLoss.
  prune: false
  # Confirms changes that can delete records of an existing topic, such as a lower retention.ms. Otherwise they fail the Job.
  allowDataLoss: false

# Rejects an upgrade or rollback that removes a broker with replicas. It needs a cluster that responds.
scaleDownGuard:
  enabled: true

rollout:
  # The pause after a pod is ready, in which DNS caches drop its previous address.
  minReadySeconds: 30
  # How long a broker delays its shutdown while it is in the ISR of an under-replicated partition.
  stopDelaySeconds: 120

networkPolicy:
  # Opens the controller and replication ports only to this release's pods.
  enabled: false
  # The peers that may reach the client and registry ports, and the HTTP port. An empty list allows all.
  clients: []
  http: []

serviceAccount:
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

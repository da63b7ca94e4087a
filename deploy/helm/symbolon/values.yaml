# The guide is docs/operating/helm.md.

# Required: an image that you have built from the Dockerfile, with its tag or digest.
image: ""
imagePullSecrets: []
clusterDomain: cluster.local
# "[::]" for IPv6.
listenAddress: 0.0.0.0
# The user and group of all pods. Choose it at the installation: it owns the files on the volumes.
userId: 10001
# Leaves that choice to an admission controller, as OpenShift requires.
platformAssignsUser: false
# Gives new nodes and services an ML-DSA key, and has setup.sh found a strict cluster (preview). Recommended for a new
# cluster, which then refuses older clients, and logins that are signed on a curve. It does not switch an existing one:
# see docs/operating/strict.md.
strict: false

nodes:
  replicas: 3
  # One node per machine, evenly over the zones. With false, the scheduler only prefers that.
  strictSpread: true
  # A new pod is not ready sooner, so that a drain waits until the others have learnt its address.
  # Allow 15 seconds more than your DNS caches an answer.
  readyAfterSeconds: 45
  # The failure domain that new nodes enrol with, such as the name of this Kubernetes cluster.
  zone: ""
  # How new nodes are sealed. A node keeps the seal that it was created with.
  seal:
    # key-file, passphrase or pkcs11.
    method: key-file
    # A Secret with each node's passphrase or PIN, under the name of its pod.
    secret: ""
    # The PKCS#11 library in the image. Each node uses the token that is labelled with the name of its pod.
    module: ""
  # Pods that, from their next start, wait instead of running their node. For repairs.
  stopped: []
  # Further settings of symbolond.toml. Write those of [metrics] as dotted keys.
  config: ""
  # Secrets to mount, each at /secrets/extra/NAME.
  secrets: []
  env: []
  # Kubernetes refuses to change these after the installation.
  storage:
    size: 32Gi
    className: ""
    labels: {}
    annotations: {}
  resources:
    requests: {cpu: 500m, memory: 512Mi}
  nodeSelector: {}
  tolerations: []
  affinity: {}
  priorityClassName: ""
  podAnnotations: {}

# For nodes in several Kubernetes clusters.
external:
  # With a domain, new nodes advertise POD.DOMAIN, and each gets a Service.
  domain: ""
  serviceType: LoadBalancer
  annotations: {}
  # The addresses at which the nodes of all sites are reached, and from which they and their agents connect.
  cidrs: []

agent:
  enabled: true
  replicas: 2
  # Of vault (8200), aws (8210), gcp (8220) and console (8230).
  listeners: [vault]
  # A Secret with tls.crt and tls.key. Without one, setup.sh creates a self-signed certificate.
  tlsSecret: ""
  # Mounts a token with which the agent can fetch the API server's keys, for logins of pods.
  serviceAccountToken: false
  # The settings of agent.toml, except [tls].
  config: ""
  secrets: []
  env: []
  resources:
    requests: {cpu: 100m, memory: 128Mi}
  nodeSelector: {}
  tolerations: []
  affinity: {}
  priorityClassName: ""
  podAnnotations: {}

backup:
  enabled: true
  # Further flags of `symbolon backup run`.
  args: []
  env: []
  storage:
    size: 8Gi
    className: ""
    labels: {}
    annotations: {}
  resources:
    requests: {cpu: 50m, memory: 128Mi}
  nodeSelector: {}
  tolerations: []
  affinity: {}
  priorityClassName: ""
  podAnnotations: {}

networkPolicy:
  enabled: true
  # Who may connect, as NetworkPolicy peers. An empty list admits nobody beside the release's own pods and external.cidrs.
  from:
    nodes: []
    agent:
      - podSelector: {}
    metrics:
      - namespaceSelector:
          matchLabels: {kubernetes.io/metadata.name: monitoring}
  # NetworkPolicy egress rules, beside those for DNS and the nodes.
  egress:
    # Webhooks, a network HSM.
    nodes: []
    # OIDC issuers, the API server, databases.
    agent: []

monitoring:
  # Serves the metrics of nodes and agents on port 7402.
  enabled: false
  # These two need the Prometheus Operator's custom resource definitions.
  podMonitor: true
  rules: true
  # The labels by which your Prometheus selects them.
  labels: {}
  # The label `cluster` of every series. The default is the release's name.
  cluster: ""

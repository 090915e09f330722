# docs/kubernetes.md explains the chart.

image:
  repository: understudy
  # Default: the chart's version.
  tag: ""
  pullPolicy: IfNotPresent

# Script classes that may run. Whoever has the token can then run any program in the workers' pods,
# and read the cluster key there. With [] only built-in classes and your own run.
allow: [sh, python]

# A Secret with the keys `cluster.key` and `token`. Default: the chart generates one, and keeps it.
existingSecret: ""

# Host names that requests may address besides those of the Services, such as that of an Ingress.
allowedHosts: []
clusterDomain: cluster.local

# Settings of all nodes, with the tables and keys of docs/reference/settings.md.
settings:
  queue:
    lost_after: auto

# Each of the four parts below also takes:
#   env, volumeMounts   more of these for the container
#   volumes             more volumes for the pod
#   pod                 further fields of the pod's spec, such as nodeSelector, tolerations or imagePullSecrets

# The nodes that vote and store all jobs.
voters:
  # 1, 3 or 5. It can be raised later, but not lowered.
  replicas: 3
  storage: 20Gi
  # Default: that of the Kubernetes cluster. It must be a block device or a local disk, not NFS.
  storageClass: ""
  settings:
    worker:
      # No job competes with a voter for its memory.
      slots: 0
  resources:
    requests: {cpu: 250m, memory: 512Mi}
    limits: {memory: 2Gi}

# The nodes that run jobs, and store none.
workers:
  # null leaves the number to `kubectl scale` or an autoscaler.
  replicas: 2
  settings:
    worker:
      slots: 4
  # The limits are what jobs can reserve with `cpu` and `memory`.
  resources:
    requests: {cpu: 500m, memory: 512Mi}
    limits: {cpu: 2, memory: 2Gi}

# The web pages and the HTTP API, with failover between the voters.
web:
  replicas: 2
  serviceType: ClusterIP
  resources:
    requests: {cpu: 50m, memory: 64Mi}
    limits: {memory: 512Mi}

# The log store. Without it, the log lines of a worker end with its pod.
logs:
  enabled: true
  storage: 5Gi
  storageClass: ""
  resources:
    requests: {cpu: 50m, memory: 128Mi}
    limits: {memory: 512Mi}

# Closes all ports but those of HTTP, which needs the token, to pods of other releases and programs.
networkPolicy:
  enabled: true
  # Who may use the ZeroMQ ports 9997 to 9999, which have no authentication: a list as in `from` of a NetworkPolicy.
  zeromqFrom: []

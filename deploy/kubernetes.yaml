# Three nodes of the example `shards`. docs/recipes.md explains it.
# Its pods have no disk. For the store or Raft, start from queue/kubernetes.yaml.
apiVersion: v1
kind: Service
metadata:
  name: shards
  labels: { app: shards }
spec:
  # No address of its own: its name has a record for each pod, which is what seeds need.
  clusterIP: None
  # Also of pods that are not ready: nodes find each other before they are.
  publishNotReadyAddresses: true
  selector: { app: shards }
  ports:
    # `appProtocol` tells a service mesh not to take the connections for HTTP.
    - { name: node-tcp, port: 7001, protocol: TCP, appProtocol: tcp }
    - { name: node-udp, port: 7001, protocol: UDP, appProtocol: udp }
---
# For HTTP clients. It selects only pods that are ready.
apiVersion: v1
kind: Service
metadata:
  name: shards-http
  labels: { app: shards }
spec:
  selector: { app: shards }
  ports:
    - { name: http, port: 80, targetPort: http, appProtocol: http }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: shards
  labels: { app: shards }
spec:
  serviceName: shards
  replicas: 3
  # Nodes find each other while they start, so none waits for another one.
  podManagementPolicy: Parallel
  selector:
    matchLabels: { app: shards }
  template:
    metadata:
      # The alerts take a `job` for one cluster, so give each cluster a value of its own.
      labels: { app: shards, job: shards-production }
      annotations: { prometheus.io/scrape: "true", prometheus.io/port: "8001" }
    spec:
      # Else the service shards-http would set SHARDS_HTTP_… in the environment, which are settings.
      enableServiceLinks: false
      # preStop, leave_timeout and drain_timeout, with some seconds to spare.
      terminationGracePeriodSeconds: 50
      # Who reads the secret: the user of the image, by its group.
      securityContext: { runAsUser: 65534, runAsGroup: 65534, fsGroup: 65534 }
      volumes:
        - name: secret
          # 0440 in octal. By default everybody can read the file, and then it is refused.
          secret: { secretName: shards, defaultMode: 288 }
      containers:
        - name: shards
          # Load it into the cluster (`kind load docker-image chinwag-shards:latest`), or push it
          # and name it here. Without the policy, the tag `latest` is always pulled.
          image: chinwag-shards:latest
          imagePullPolicy: IfNotPresent
          args: [/etc/shards.toml]
          env:
            # Apart from the port, because an IPv6 address comes without brackets.
            - name: SHARDS_IP
              valueFrom: { fieldRef: { fieldPath: status.podIP } }
            # The number of the pod, which it keeps when it is replaced (Kubernetes 1.28).
            - name: SHARDS_ID
              valueFrom: { fieldRef: { fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']" } }
            - { name: SHARDS_LISTEN, value: "0.0.0.0:7001" }
            - { name: SHARDS_HTTP, value: "0.0.0.0:8001" }
            - { name: SHARDS_SEEDS, value: "shards:7001" }
            - { name: SHARDS_MEMBERSHIP__PRESET, value: lan }
            - { name: SHARDS_SECRET, value: /etc/chinwag/cluster.key }
          volumeMounts:
            - { name: secret, mountPath: /etc/chinwag, readOnly: true }
          ports:
            - { name: node-tcp, containerPort: 7001, protocol: TCP }
            - { name: node-udp, containerPort: 7001, protocol: UDP }
            - { name: http, containerPort: 8001 }
          livenessProbe:
            httpGet: { path: /live, port: http }
            periodSeconds: 10
            failureThreshold: 6
          readinessProbe:
            httpGet: { path: /ready, port: http }
            periodSeconds: 2
          lifecycle:
            preStop:
              # Until no load balancer sends requests here any more. SIGTERM comes after it.
              exec: { command: [sleep, "5"] }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: shards
spec:
  # Each key is on two nodes: one of them may be away.
  # An update ignores this budget, so begin one only while all pods are ready.
  maxUnavailable: 1
  selector:
    matchLabels: { app: shards }

# The example `shards` as a Deployment, which an autoscaler may resize. Each pod is a new node with
# the pod's name. Use this file or kubernetes.yaml, not both. docs/recipes.md explains them.
apiVersion: v1
kind: Service
metadata:
  name: shards
  labels: { app: shards }
spec:
  # The name has a record for each pod, also before the pod is ready, so it serves as the seed.
  clusterIP: None
  publishNotReadyAddresses: true
  selector: { app: shards }
  ports:
    # `appProtocol` tells a service mesh not to take the connections for HTTP.
    - { name: node-tcp, port: 7001, protocol: TCP, appProtocol: tcp }
    - { name: node-udp, port: 7001, protocol: UDP, appProtocol: udp }
---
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
kind: Deployment
metadata:
  name: shards
  labels: { app: shards }
spec:
  replicas: 3
  # A new node joins before an old one leaves.
  strategy:
    rollingUpdate: { maxSurge: 1, maxUnavailable: 0 }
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
      securityContext: { runAsUser: 65534, runAsGroup: 65534, fsGroup: 65534 }
      volumes:
        - name: secret
          # 0440 in octal. By default everybody can read the file, and then it is refused.
          secret: { secretName: shards, defaultMode: 288 }
      containers:
        - name: shards
          image: chinwag-shards:latest
          imagePullPolicy: IfNotPresent
          args: [/etc/shards.toml]
          env:
            - { name: SHARDS_ID_FROM_HOST, value: "true" }
            # The node finds the pod's address. With IPv6, write [::] in both lines.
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
              # Load balancers drop the pod in this time. SIGTERM comes after it.
              exec: { command: [sleep, "5"] }

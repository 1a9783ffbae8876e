# Three nodes of the example `queue`, each with a disk. docs/recipes.md explains it.
# It needs Kubernetes 1.28 or later.
apiVersion: v1
kind: Service
metadata:
  name: queue
  labels: { app: queue }
spec:
  # The name resolves to all pods, so it serves as the seed of nodes and guests.
  clusterIP: None
  # A pod is ready only after it has found a majority.
  publishNotReadyAddresses: true
  selector: { app: queue }
  ports:
    - { name: node-tcp, port: 7001, protocol: TCP, appProtocol: tcp }
    - { name: node-udp, port: 7001, protocol: UDP, appProtocol: udp }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: queue
  labels: { app: queue }
spec:
  serviceName: queue
  replicas: 3
  # A pod's number is its node's id, and the voters are 1, 2 and 3.
  ordinals: { start: 1 }
  # Otherwise the second pod would wait for the first, which waits for a majority.
  podManagementPolicy: Parallel
  selector:
    matchLabels: { app: queue }
  volumeClaimTemplates:
    - metadata: { name: data }
      spec:
        accessModes: [ReadWriteOnce]
        resources: { requests: { storage: 10Gi } }
  template:
    metadata:
      # The alerts take a `job` for one cluster, so give each cluster a value of its own.
      labels: { app: queue, job: queue-production }
      annotations: { prometheus.io/scrape: "true", prometheus.io/port: "8001" }
    spec:
      enableServiceLinks: false
      # leave_timeout and drain_timeout, with some seconds to spare.
      terminationGracePeriodSeconds: 45
      # The image's user reads the secret and writes to the disk through its group.
      securityContext: { runAsUser: 65534, runAsGroup: 65534, fsGroup: 65534 }
      # The loss of a host with two voters would stop the queue.
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector: { matchLabels: { app: queue } }
      volumes:
        - name: secret
          # 0440 in octal. A node refuses a secret that everybody can read.
          secret: { secretName: queue, defaultMode: 288 }
      containers:
        - name: queue
          image: chinwag-queue:latest
          imagePullPolicy: IfNotPresent
          # In a cluster with only IPv6, write [::] for 0.0.0.0.
          args: ["--listen", "0.0.0.0:7001", "--http", "0.0.0.0:8001", "--seeds", "queue:7001"]
          env:
            - name: QUEUE_ID
              valueFrom: { fieldRef: { fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']" } }
            - { name: QUEUE_DATA, value: /var/lib/queue }
            - { name: QUEUE_SECRET_FILE, value: /etc/chinwag/cluster.key }
          volumeMounts:
            - { name: data, mountPath: /var/lib/queue }
            - { name: secret, mountPath: /etc/chinwag, readOnly: true }
          ports:
            - { name: node-tcp, containerPort: 7001, protocol: TCP }
            - { name: node-udp, containerPort: 7001, protocol: UDP }
            - { name: http, containerPort: 8001 }
          # /live passes while the files open and while a majority is missing. With /ready, these
          # two probes would kill a node that only waits. The first allows ten minutes, so raise its
          # threshold during a recovery.
          startupProbe:
            httpGet: { path: /live, port: http }
            periodSeconds: 2
            failureThreshold: 300
          livenessProbe:
            httpGet: { path: /live, port: http }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: { path: /ready, port: http }
            periodSeconds: 2
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: queue
spec:
  # Two of the three voters must run. An update ignores this budget, so begin one only while all
  # pods are ready.
  maxUnavailable: 1
  selector:
    matchLabels: { app: queue }

# A program with leases: three voters in a StatefulSet, and any number of workers in a Deployment,
# whose pods cannot vote because their ids change. Name your image twice below. Its program reads
# NODE_ID (a worker has none, and takes its host's name), VOTERS, SEEDS and SECRET_FILE, and answers
# /live, /ready and /metrics as examples/queue does. See docs/leases.md. Create the secret first:
#   chinwag keys generate cluster.key
#   kubectl create secret generic leases --from-file=cluster.key
apiVersion: v1
kind: Service
metadata:
  name: voters
spec:
  # The name has a record for each voter, also before it is ready, so it serves as the seed.
  clusterIP: None
  publishNotReadyAddresses: true
  selector: { app: voters }
  ports:
    - { name: node-tcp, port: 7001, protocol: TCP, appProtocol: tcp }
    - { name: node-udp, port: 7001, protocol: UDP, appProtocol: udp }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: voters
spec:
  serviceName: voters
  replicas: 3
  # The pods are numbered 1, 2 and 3 (Kubernetes 1.28). Without this line they begin at 0.
  ordinals: { start: 1 }
  # A voter is ready only once a majority runs, so none may wait for another one.
  podManagementPolicy: Parallel
  selector:
    matchLabels: { app: voters }
  template:
    metadata:
      # The alerts take a `job` for one cluster, so give each cluster a value of its own.
      labels: { app: voters, job: leases-production }
      annotations: { prometheus.io/scrape: "true", prometheus.io/port: "8001" }
    spec:
      # leave_timeout and drain_timeout, with some seconds to spare.
      terminationGracePeriodSeconds: 45
      # Spreads the voters over hosts where it can. With three hosts or more, write DoNotSchedule,
      # so that the loss of one never takes two voters.
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: { app: voters }
      # The image's user reads the secret through its group.
      securityContext: { fsGroup: 65534 }
      volumes:
        - name: secret
          # 0440 in octal. A node refuses a secret that everybody can read.
          secret: { secretName: leases, defaultMode: 288 }
      containers:
        - name: node
          image: your-program:latest
          env:
            - name: NODE_ID
              valueFrom: { fieldRef: { fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']" } }
            - { name: VOTERS, value: "1,2,3" }
            - { name: SEEDS, value: "voters:7001" }
            - { name: SECRET_FILE, value: /etc/chinwag/cluster.key }
          volumeMounts:
            - { name: secret, mountPath: /etc/chinwag, readOnly: true }
          livenessProbe:
            httpGet: { path: /live, port: 8001 }
            periodSeconds: 10
            failureThreshold: 6
          # An update stops the next voter only after this one grants leases again.
          # It does not wait for a voter with a lower number, so begin only while all are ready.
          readinessProbe:
            httpGet: { path: /ready, port: 8001 }
            periodSeconds: 2
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: voters
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app: voters }
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: workers
spec:
  replicas: 3
  # A new worker joins before an old one leaves.
  strategy:
    rollingUpdate: { maxSurge: 1, maxUnavailable: 0 }
  selector:
    matchLabels: { app: workers }
  template:
    metadata:
      # The same `job` as the voters, because both form one cluster.
      labels: { app: workers, job: leases-production }
      annotations: { prometheus.io/scrape: "true", prometheus.io/port: "8001" }
    spec:
      terminationGracePeriodSeconds: 45
      # The image's user reads the secret through its group.
      securityContext: { fsGroup: 65534 }
      volumes:
        - name: secret
          # 0440 in octal. A node refuses a secret that everybody can read.
          secret: { secretName: leases, defaultMode: 288 }
      containers:
        - name: node
          image: your-program:latest
          env:
            - { name: VOTERS, value: "1,2,3" }
            - { name: SEEDS, value: "voters:7001" }
            - { name: SECRET_FILE, value: /etc/chinwag/cluster.key }
          volumeMounts:
            - { name: secret, mountPath: /etc/chinwag, readOnly: true }
          livenessProbe:
            httpGet: { path: /live, port: 8001 }
            periodSeconds: 10
            failureThreshold: 6
          readinessProbe:
            httpGet: { path: /ready, port: 8001 }
            periodSeconds: 2

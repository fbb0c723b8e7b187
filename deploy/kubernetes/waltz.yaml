# Three nodes, one in each zone where there are three.
#
# First create a secret `waltz-tls` with tls.crt, tls.key and ca.crt (cert-manager makes one; DNS names
# *.waltz.default.svc.cluster.local and waltz, usages server auth and client auth).
# Then: kubectl apply --filename deploy/kubernetes/waltz.yaml
apiVersion: v1
kind: ConfigMap
metadata:
  name: waltz
data:
  waltz.toml: |
    [node]
    listen = "0.0.0.0:7400"
    advertise = "waltz:7400" # Each pod overrides this with its own name, below.
    data = "/var/lib/waltz"
    init = true # Kubernetes starts no pod without its volume.

    [cluster]
    partitions = 12
    replicas = 3

    [tls]
    certificate = "/etc/waltz-tls/tls.crt"
    key = "/etc/waltz-tls/tls.key"
    authorities = "/etc/waltz-tls/ca.crt"

    [access]
    nodes = ["waltz"]
    admins = ["waltz-admin"]
    writers = ["waltz-writer"]
    readers = ["waltz-reader"]

    [health]
    listen = "0.0.0.0:7490"

    [log]
    format = "json"
---
# Gives each node a DNS name even before it is ready: it becomes ready only once the others reach it.
apiVersion: v1
kind: Service
metadata:
  name: waltz
  labels: { app: waltz }
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: { app: waltz }
  ports:
    - { name: waltz, port: 7400 }
    - { name: health, port: 7490 }
---
# Maintenance takes one node at a time: two of three replicas are a majority.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: waltz
spec:
  maxUnavailable: 1
  selector: { matchLabels: { app: waltz } }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: waltz
  labels: { app: waltz }
spec:
  serviceName: waltz
  replicas: 3
  # The pods must reach each other before any of them is ready.
  podManagementPolicy: Parallel
  selector: { matchLabels: { app: waltz } }
  template:
    metadata:
      labels: { app: waltz }
      annotations:
        prometheus.io/scrape: "true"
        prometheus.io/port: "7490"
    spec:
      terminationGracePeriodSeconds: 30
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        fsGroup: 10001
        seccompProfile: { type: RuntimeDefault }
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector: { matchLabels: { app: waltz } }
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector: { matchLabels: { app: waltz } }
      containers:
        - name: waltz
          image: waltz
          command: [/bin/sh, -c]
          args:
            - |
              number=${HOSTNAME##*-}
              domain=waltz.$NAMESPACE.svc.cluster.local
              # The first pod creates the cluster, which the others join.
              if [ "$number" != 0 ]; then
                set -- --coordinator "waltz-0.$domain:7400,waltz-1.$domain:7400,waltz-2.$domain:7400"
              fi
              # A node's number is its pod's ordinal, counted from 1, and stays with its disk.
              exec waltz serve --config /etc/waltz/waltz.toml --node $((number + 1)) \
                --advertise "$HOSTNAME.$domain:7400" "$@"
          env:
            - name: NAMESPACE
              valueFrom: { fieldRef: { fieldPath: metadata.namespace } }
          ports:
            - { name: waltz, containerPort: 7400 }
            - { name: health, containerPort: 7490 }
          # Probe timeouts exceed the node's timeout for its event loop (health.patience, 2 s).
          livenessProbe:
            httpGet: { path: /livez, port: health }
            timeoutSeconds: 5
            periodSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: { path: /readyz, port: health }
            timeoutSeconds: 5
            periodSeconds: 2
          startupProbe: # Reading a long journal back takes a while.
            httpGet: { path: /livez, port: health }
            timeoutSeconds: 5
            periodSeconds: 2
            failureThreshold: 150
          resources:
            requests: { cpu: "1", memory: 512Mi }
            limits: { memory: 2Gi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: data, mountPath: /var/lib/waltz }
            - { name: config, mountPath: /etc/waltz }
            - { name: tls, mountPath: /etc/waltz-tls }
      volumes:
        - name: config
          configMap: { name: waltz }
        - name: tls
          secret: { secretName: waltz-tls }
  volumeClaimTemplates:
    - metadata: { name: data }
      spec:
        accessModes: [ReadWriteOnce]
        resources: { requests: { storage: 100Gi } }

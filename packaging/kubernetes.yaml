# One router for the programs of a namespace, at amqp://qdrouter:5672:
#
#   kubectl apply -f kubernetes.yaml
#
# To manage it:
#
#   kubectl port-forward deployment/qdrouter 5673 &
#   qdstat -b 127.0.0.1:5673 -c
#
# "make image" makes the image; name it as your registry does.
apiVersion: v1
kind: ConfigMap
metadata:
  name: qdrouter
  labels: {app.kubernetes.io/name: qdrouter}
data:
  qdrouterd.conf: |
    router {
        mode: standalone
        drainOnSigterm: yes
        drainTimeoutSeconds: 20
    }
    # Any pod that reaches this port may send and receive, but not use management. Without a host, it accepts IPv4 and IPv6.
    listener {
        name: clients
        port: 5672
        authenticatePeer: no
        saslMechanisms: ANONYMOUS
        policyVhost: clients
    }
    # Management, for kubectl port-forward.
    listener {
        name: management
        host: 127.0.0.1
        port: 5673
        authenticatePeer: no
        saslMechanisms: ANONYMOUS
        policyVhost: operators
    }
    # Probes and /metrics need no login. /metrics/detailed names users and hosts, so it needs one, and no user is defined.
    listener {
        name: monitor
        port: 8080
        http: yes
        websockets: no
        metrics: yes
        authenticatePeer: yes
        policyVhost: clients
    }
    policy {
        enableVhostPolicy: yes
    }
    vhost {
        hostname: clients
        allowUnknownUser: yes
        groups: {
            "$default": {
                "remoteHosts": "*",
                "sources": "*",
                "targets": "*",
                "allowDynamicSource": true,
                "allowAnonymousSender": true,
                "allowUserIdProxy": true,
                "managementScope": "none"
            }
        }
    }
    vhost {
        hostname: operators
        allowUnknownUser: yes
        groups: {
            "$default": {
                "remoteHosts": "127.0.0.1",
                "sources": "*",
                "targets": "*",
                "allowDynamicSource": true,
                "allowAnonymousSender": true,
                "managementScope": "network"
            }
        }
    }
---
apiVersion: v1
kind: Service
metadata:
  name: qdrouter
  labels: {app.kubernetes.io/name: qdrouter}
spec:
  selector: {app.kubernetes.io/name: qdrouter}
  ports:
    - {name: amqp, port: 5672, targetPort: amqp}
---
# Clients need no login, so only the pods of this namespace may reach their port. To admit others, add them to the first rule.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: qdrouter
  labels: {app.kubernetes.io/name: qdrouter}
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: qdrouter}
  policyTypes: [Ingress]
  ingress:
    - from: [{podSelector: {}}]
      ports: [{port: 5672}]
    - ports: [{port: 8080}]
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: qdrouter
  labels: {app.kubernetes.io/name: qdrouter}
spec:
  replicas: 1  # each is a router of its own; the Helm chart forms a network
  selector:
    matchLabels: {app.kubernetes.io/name: qdrouter}
  template:
    metadata:
      labels: {app.kubernetes.io/name: qdrouter}
      annotations: {prometheus.io/scrape: "true", prometheus.io/port: "8080"}
    spec:
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: qdrouterd
          image: qdrouter
          env:
            # The router refuses durable queues. Remove this when the volume "state" is a persistentVolumeClaim.
            - {name: QDROUTER_STATE_LASTS, value: "no"}
          ports:
            - {name: amqp, containerPort: 5672}
            - {name: monitor, containerPort: 8080}
          livenessProbe:
            httpGet: {path: /healthz, port: monitor}
            timeoutSeconds: 6
          readinessProbe:
            httpGet: {path: /readyz, port: monitor}
            timeoutSeconds: 6
          resources:
            requests: {cpu: 100m, memory: 64Mi}
            limits: {memory: 512Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: config, mountPath: /etc/qpid-dispatch, readOnly: true}
            - {name: state, mountPath: /var/lib/qdrouterd}  # the image's STATE_DIRECTORY
      volumes:
        - name: config
          configMap: {name: qdrouter}
        - name: state
          emptyDir: {}

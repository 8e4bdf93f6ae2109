image: qdrouter
replicas: 1  # each is a router of its own

resources:
  requests: {cpu: 100m, memory: 64Mi}
  limits: {memory: 512Mi}

# qdrouterd.conf. The ports 5672, for clients, and 8080, for probes and metrics, are those of the service and
# the probes. A configuration of your own replaces all of this one: keep its policy, or every pod gets management.
config: |
  router {
      mode: standalone
  }
  # Any pod that reaches this port may send and receive, but not use management.
  listener {
      name: clients
      host: 0.0.0.0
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
      host: 0.0.0.0
      port: 8080
      http: yes
      websockets: no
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
              "allowAnonymousSender": true
          }
      }
  }

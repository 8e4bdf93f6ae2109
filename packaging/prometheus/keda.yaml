# Scales the Deployment order-worker with the depth of the queue orders. docs/reference/details/observability.md explains it.
apiVersion: keda.sh/v1alpha1
kind: ScaledObject
metadata:
  name: order-worker
spec:
  scaleTargetRef:
    name: order-worker
  minReplicaCount: 0
  maxReplicaCount: 20
  triggers:
    - type: prometheus
      metadata:
        serverAddress: http://prometheus.monitoring.svc:9090
        query: sum(qdr_queue_messages{queue="orders"} - qdr_queue_scheduled_messages{queue="orders"})
        threshold: "100" # messages for each replica
        ignoreNullValues: "false" # a missing series is an error, not an empty queue

apiVersion: v1
kind: Service
metadata:
  name: {{ include "qdrouter.name" . | quote }}
  labels: {{ include "qdrouter.labels" . }}
  annotations: {{ include "qdrouter.value" .Values.service.annotations }}
spec:
  type: {{ .Values.service.type }}
  selector: {{ include "qdrouter.labels" . }}
  ports:
    {{- range include "qdrouter.clientPorts" . | fromYamlArray }}
    - {name: {{ .name | quote }}, port: {{ int .port }}, targetPort: {{ .name | quote }}}
    {{- end }}
---
# Gives each pod a DNS name. Cluster members must find each other before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ printf "%s-peers" (include "qdrouter.name" .) | quote }}
  labels: {{ include "qdrouter.labels" . }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{ include "qdrouter.labels" . }}
  ports:
    - {name: routers, port: 55671}
    - {name: cluster, port: 5770}
{{- if include "qdrouter.hubsKey" . }}
{{- $service := .Values.roster.service | default dict }}
{{- range until (int .Values.replicas) }}
{{- $pod := printf "%s-%d" (include "qdrouter.name" $) . }}
---
# A site connects to every hub, so each needs its own address. That address can be public, because it has no port for clients.
apiVersion: v1
kind: Service
metadata:
  name: {{ printf "%s-sites" $pod | quote }}
  labels: {{ include "qdrouter.labels" $ }}
  annotations: {{ include "qdrouter.value" ($service.annotations | default dict) }}
spec:
  type: {{ $service.type | default "ClusterIP" }}
  selector: {statefulset.kubernetes.io/pod-name: {{ quote $pod }}}
  ports:
    - {name: sites, port: 5702, targetPort: sites}
{{- end }}
{{- end }}
{{- if include "qdrouter.consoleExposed" . }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ printf "%s-console" (include "qdrouter.name" .) | quote }}
  labels: {{ include "qdrouter.labels" . }}
spec:
  sessionAffinity: ClientIP  # a login is valid at one router only
  selector: {{ include "qdrouter.labels" . }}
  ports:
    - {name: {{ if .Values.tls.secretName }}https{{ else }}http{{ end }}, port: 5674}
{{- end }}

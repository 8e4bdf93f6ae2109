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

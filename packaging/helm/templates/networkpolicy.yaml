{{- if .Values.networkPolicy.enabled }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "qdrouter.name" . | quote }}
  labels: {{ include "qdrouter.labels" . }}
spec:
  podSelector:
    matchLabels: {{ include "qdrouter.labels" . }}
  policyTypes: [Ingress]
  ingress:
    - from: {{ include "qdrouter.clientPeers" . }}
      ports:
        {{- range include "qdrouter.clientPorts" . | fromYamlArray }}
        - port: {{ int .port }}
        {{- end }}
    - from: {{ include "qdrouter.value" .Values.networkPolicy.monitoring }}
      ports: [{port: 8080}{{ if include "qdrouter.consoleExposed" . }}, {port: 5674}{{ end }}]
    {{- if include "qdrouter.hubsKey" . }}
    - from: {{ include "qdrouter.value" (.Values.networkPolicy.sites | default list) }}
      ports: [{port: 5702}]
    {{- end }}
    - from:
        - podSelector:
            matchLabels: {{ include "qdrouter.labels" . }}
      ports: [{port: 55671}, {port: 5770}]
{{- end }}

{{- include "qdrouter.validate" . -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ quote .Release.Name }}
  labels: {{ include "qdrouter.labels" . }}
data:
  {{- range until (int .Values.replicas) }}
  {{ printf "%s-%d.conf" $.Release.Name . | quote }}: {{ printf "%s\n" (include "qdrouter.config" (list $ .) | trim) | quote }}
  {{- end }}

{{- include "qdrouter.validate" . -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}
  labels: {{ include "qdrouter.labels" . }}
data:
  {{- range until (int .Values.replicas) }}
  {{ $.Release.Name }}-{{ . }}.conf: |
    {{- include "qdrouter.config" (list $ .) | trim | nindent 4 }}
  {{- end }}

{{- include "qdrouter.validateRoster" . -}}
{{- include "qdrouter.validate" . -}}
{{- include "qdrouter.validateAccess" . -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "qdrouter.name" . | quote }}
  labels: {{ include "qdrouter.labels" . }}
data:
  {{- range until (int .Values.replicas) }}
  {{- $key := printf "%s-%d.conf" (include "qdrouter.name" $) . }}
  {{- $text := include "qdrouter.config" (list $ .) | trim }}
  {{- /* A block is easier to read and compare, but only plain text is safe in it. */}}
  {{- if and (regexMatch "^[a-z0-9][a-z0-9.-]*$" $key) (regexMatch "^[ -~\n]+$" $text) }}
  {{ $key }}: |
{{ indent 4 $text }}
  {{- else }}
  {{ quote $key }}: {{ printf "%s\n" $text | quote }}
  {{- end }}
  {{- end }}

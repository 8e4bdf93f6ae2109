{{- if and .Values.disruptionBudget.enabled (gt (int .Values.replicas) 1) }}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ quote .Release.Name }}
  labels: {{ include "qdrouter.labels" . }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{ include "qdrouter.labels" . }}
{{- end }}

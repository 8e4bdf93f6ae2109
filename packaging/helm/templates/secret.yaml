{{- if and (include "qdrouter.networkCertificate" .) (not .Values.network.secretName) }}
{{- $name := printf "%s-network" (include "qdrouter.name" .) }}
apiVersion: v1
kind: Secret
type: kubernetes.io/tls
metadata:
  name: {{ quote $name }}
  labels: {{ include "qdrouter.labels" . }}
data:
  {{- /* An upgrade keeps the certificate, because routers with different CAs cannot connect. */}}
  {{- with lookup "v1" "Secret" .Release.Namespace $name }}
  {{- toYaml .data | nindent 2 }}
  {{- else }}
  {{- $ca := genCA (printf "%s CA" $name) 3650 }}
  {{- $pair := genSignedCert $name nil (list (printf "*.%s" (include "qdrouter.domain" .))) 3650 $ca }}
  ca.crt: {{ $ca.Cert | b64enc }}
  tls.crt: {{ $pair.Cert | b64enc }}
  tls.key: {{ $pair.Key | b64enc }}
  {{- end }}
{{- end }}

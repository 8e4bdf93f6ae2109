{{- define "qdrouter.labels" -}}
{app.kubernetes.io/name: qdrouter, app.kubernetes.io/instance: {{ .Release.Name | quote }}}
{{- end }}

{{- /* Any value as YAML on one line. JSON leaves some control characters unescaped, which YAML refuses or takes for a line break. */}}
{{- define "qdrouter.value" -}}
{{- $json := toJson . }}
{{- range regexFindAll "[\\x{7f}-\\x{9f}\\x{fffe}\\x{ffff}]" $json -1 | uniq }}
{{- $json = replace . (quote . | trimAll "\"") $json }}
{{- end }}
{{- $json }}
{{- end }}

{{- /* Not empty if the routers form a network. */}}
{{- define "qdrouter.networked" -}}
{{- if and (gt (int .Values.replicas) 1) (not .Values.config) }}yes{{ end }}
{{- end }}

{{- /* The DNS domain of the pods. */}}
{{- define "qdrouter.domain" -}}
{{ .Release.Name }}-peers.{{ .Release.Namespace }}.svc
{{- end }}

{{- /* The ports for clients, as a YAML list. */}}
{{- define "qdrouter.clientPorts" -}}
{{- if .Values.tls.plaintext }}
- {name: amqp, port: 5672}
{{- end }}
{{- if .Values.tls.secretName }}
- {name: amqps, port: 5671}
{{- end }}
{{- range .Values.extraPorts }}
- {name: {{ .name | quote }}, port: {{ int .port }}}
{{- end }}
{{- end }}

{{- /* Refuses combinations of values that would not do what they say. */}}
{{- define "qdrouter.validate" -}}
{{- if and .Values.queues.persistent (eq (int .Values.replicas) 2) (not .Values.config) }}
{{- fail "queues.persistent needs 1 replica, or 3 or more: a cluster of two stops when either member does" }}
{{- end }}
{{- if and (not .Values.tls.plaintext) (not .Values.tls.secretName) }}
{{- fail "tls.plaintext=false needs tls.secretName, or clients have no port" }}
{{- end }}
{{- if and .Values.config .Values.joinWaitSeconds }}
{{- fail "config replaces the whole configuration, so joinWaitSeconds cannot apply: set it in the router section" }}
{{- end }}
{{- if and .Values.config (or .Values.extraConfig .Values.tls.secretName .Values.users.secretName .Values.network.secretName) }}
{{- fail "config replaces the whole configuration, so extraConfig, tls, users and network cannot apply: use extraConfig instead, or mount the secrets with extraVolumes" }}
{{- end }}
{{- end }}

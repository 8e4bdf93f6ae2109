{{- /* The name of the objects. It is the release's name in a subchart too, because another name would orphan an existing release's volumes. */}}
{{- define "qdrouter.name" -}}
{{ tpl (.Values.fullnameOverride | default "") . | default .Release.Name }}
{{- end }}

{{- define "qdrouter.labels" -}}
{app.kubernetes.io/name: qdrouter, app.kubernetes.io/instance: {{ include "qdrouter.name" . | quote }}}
{{- end }}

{{- /* Any value as YAML on one line. JSON leaves some control characters unescaped, which YAML refuses or takes for a line break. */}}
{{- define "qdrouter.value" -}}
{{- $json := toJson . }}
{{- range regexFindAll "[\\x{7f}-\\x{9f}\\x{fffe}\\x{ffff}]" $json -1 | uniq }}
{{- $json = replace . (quote . | trimAll "\"") $json }}
{{- end }}
{{- $json }}
{{- end }}

{{- /* The pod's security context. OpenShift assigns the group itself, and refuses a fixed one. */}}
{{- define "qdrouter.podSecurityContext" -}}
{{- $context := dict "runAsNonRoot" true "fsGroupChangePolicy" "OnRootMismatch" "seccompProfile" (dict "type" "RuntimeDefault") }}
{{- if not .Values.openshift }}{{ $_ := set $context "fsGroup" 65532 }}{{ end }}
{{- range $key, $value := .Values.podSecurityContext }}{{ $_ := set $context $key $value }}{{ end }}
{{- include "qdrouter.value" $context }}
{{- end }}

{{- /* The pods' service account, or nothing for the namespace's default. */}}
{{- define "qdrouter.serviceAccount" -}}
{{- with .Values.serviceAccount }}{{ .name | default (ternary (include "qdrouter.name" $) "" (not (empty .create))) }}{{ end }}
{{- end }}

{{- /* Not empty if the routers form a network. */}}
{{- define "qdrouter.networked" -}}
{{- if and (gt (int .Values.replicas) 1) (not .Values.config) }}yes{{ end }}
{{- end }}

{{- /* The name of the ConfigMap with the shared file, or nothing. */}}
{{- define "qdrouter.sharedConfigMap" -}}
{{- with .Values.sharedConfiguration }}{{ if .text }}{{ include "qdrouter.name" $ }}-shared{{ else }}{{ .configMapName | default "" }}{{ end }}{{ end }}
{{- end }}

{{- /* The DNS domain of the pods. */}}
{{- define "qdrouter.domain" -}}
{{ include "qdrouter.name" . }}-peers.{{ .Release.Namespace }}.svc
{{- end }}

{{- /* Not empty if port 5672 is open. */}}
{{- define "qdrouter.plaintext" -}}
{{- if or .Values.tls.plaintext (not .Values.tls.secretName) }}yes{{ end }}
{{- end }}

{{- /* The ports for clients, as a YAML list. */}}
{{- define "qdrouter.clientPorts" -}}
{{- if include "qdrouter.plaintext" . }}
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
{{- if and .Values.fullnameOverride (not (regexMatch "^[a-z]([a-z0-9-]{0,50}[a-z0-9])?$" (include "qdrouter.name" .))) }}
{{- fail "fullnameOverride must have at most 52 lower-case letters, digits and hyphens, start with a letter and not end with a hyphen" }}
{{- end }}
{{- range $key, $_ := include "qdrouter.labels" . | fromYaml }}
{{- if hasKey ($.Values.podLabels | default dict) $key }}
{{- fail (printf "podLabels cannot set %s, by which the chart selects its pods" $key) }}
{{- end }}
{{- end }}
{{- with .Values.serviceAccount }}{{ if and .annotations (not .create) }}
{{- fail "serviceAccount.annotations needs serviceAccount.create" }}
{{- end }}{{ end }}
{{- if and .Values.queues.persistent (eq (int .Values.replicas) 2) (not .Values.config) }}
{{- fail "queues.persistent needs 1 replica, or 3 or more: a cluster of two stops when either member does" }}
{{- end }}
{{- $sections := regexReplaceAll "(?m)^\\s*#.*$|\\$\\{[^}]*\\}" (print .Values.config "\n" .Values.extraConfig) "" }}
{{- if not (or .Values.queues.persistent (regexMatch "dataDir|stateDir" $sections)) }}
{{- range regexFindAll "(?m)^\\s*(queue|topic)(Template)?\\s*\\{[^}]*" $sections -1 }}
{{- if or (not (regexMatch "[{;\\s]durable\\s*:" .)) (regexMatch "(?i)[{;\\s]durable\\s*:\\s*(yes|true|on|1)\\b" .) }}
{{- fail "a durable queue or topic needs a volume: set queues.persistent, or give its section durable: no" }}
{{- end }}
{{- end }}
{{- end }}
{{- if and (eq (toString .Values.tls.plaintext) "false") (not .Values.tls.secretName) }}
{{- fail "tls.plaintext=false needs tls.secretName, or clients have no port" }}
{{- end }}
{{- with .Values.sharedConfiguration }}{{ if and .text .configMapName }}
{{- fail "sharedConfiguration takes either text or configMapName" }}
{{- end }}{{ end }}
{{- if and .Values.config (include "qdrouter.sharedConfigMap" .) }}
{{- fail "config replaces the whole configuration, so sharedConfiguration cannot apply: add that section to config, and mount its file with extraVolumes" }}
{{- end }}
{{- if and .Values.config .Values.joinWaitSeconds }}
{{- fail "config replaces the whole configuration, so joinWaitSeconds cannot apply: set it in the router section" }}
{{- end }}
{{- if and .Values.config (or .Values.extraConfig .Values.tls.secretName .Values.users.secretName .Values.network.secretName) }}
{{- fail "config replaces the whole configuration, so extraConfig, tls, users and network cannot apply: use extraConfig instead, or mount the secrets with extraVolumes" }}
{{- end }}
{{- end }}

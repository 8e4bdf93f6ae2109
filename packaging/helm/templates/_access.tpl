{{- /* Who may connect, and with which permissions. "helm upgrade --reuse-values" leaves the newer values unset. */}}

{{- /* Not empty if clients must log in. */}}
{{- define "qdrouter.login" -}}
{{- if or .Values.users.secretName .Values.tokenIssuer }}yes{{ end }}
{{- end }}

{{- /* The NetworkPolicy peers of the client ports, where an empty list admits all. Clients that need no login are limited to the
namespace, unless the Service is meant for clients outside the cluster. */}}
{{- define "qdrouter.clientPeers" -}}
{{- $text := regexReplaceAll "#.*" (.Values.config | default "") "" }}
{{- $login := or (include "qdrouter.login" .) (regexMatch `(?i)(users-?file|token-?issuer|sasl-?plugin|sasl-?config-?dir)\s*:` $text) }}
{{- if or .Values.networkPolicy.clients $login (ne .Values.service.type "ClusterIP") }}
{{- include "qdrouter.value" (.Values.networkPolicy.clients | default list) }}
{{- else }}[{podSelector: {}}]
{{- end }}
{{- end }}

{{- /* Not empty if the console has a Service. */}}
{{- define "qdrouter.consoleExposed" -}}
{{- if (.Values.console | default dict).expose }}yes{{ end }}
{{- end }}

{{- /* What extraConfig says about policy, as a JSON map. "vhosts" has the names of its vhosts, and "policy" its policy section.
"selects" is true if one of its listeners or connectors can select a vhost that is not the chart's.
"sharesCA" is true if it trusts the network's CA for other peers than routers, so that the policy would refuse the routers' certificate. */}}
{{- define "qdrouter.extraPolicy" -}}
{{- $found := dict "vhosts" list }}
{{- $text := regexReplaceAll "#.*" (.Values.extraConfig | default "") "" }}
{{- range regexReplaceAll `(?m)^\s*([\w-]+)[ \t]*\{` $text "#${1} {" | splitList "#" }}
{{- $isForClients := and (hasPrefix "listener {" .) (not (regexMatch `role\s*:\s*inter-router` .)) }}
{{- if or (and $isForClients (regexMatch `(?i)ssl-?profile\s*:\s*network-tls([\s,;}]|$)` .)) (contains "/etc/qdrouter/network/ca.crt" .) }}
{{- $_ := set $found "sharesCA" true }}
{{- end }}
{{- if hasPrefix "vhost {" . }}
{{- $name := regexFind `[\s{,](hostname|id)\s*:\s*[^\s,}]+` . | splitList ":" | last | trim }}
{{- $_ := set $found "vhosts" (append $found.vhosts $name) }}
{{- if and (eq $name "clients") (not (contains "managementScope" .)) }}
{{- fail "the vhost 'clients' in extraConfig replaces the chart's, so its groups need a managementScope: give applications none" }}
{{- end }}
{{- else if hasPrefix "policy {" . }}
{{- $_ := set $found "policy" . }}
{{- else if regexMatch `(?i)policy-?vhost\s*:\s*(clients|operators)[\s,}]|role\s*:\s*inter-router` . }}
{{- else if regexMatch `(?i)^listener |policy-?vhost\s*:` . }}
{{- $_ := set $found "selects" true }}
{{- end }}
{{- end }}
{{- toJson $found }}
{{- end }}

{{- /* Not empty if the values define the clients' permissions. */}}
{{- define "qdrouter.restricted" -}}
{{- if or .Values.groups (has "clients" (include "qdrouter.extraPolicy" . | fromJson).vhosts) }}yes{{ end }}
{{- end }}

{{- /* The policy section and the vhosts, except for those that extraConfig replaces. */}}
{{- define "qdrouter.policy" }}
{{- if not (include "qdrouter.extraPolicy" . | fromJson).policy }}
policy {
    enableVhostPolicy: yes
}
{{- end }}
{{- if .Values.groups }}
{{- $groups := dict }}
{{- range $name, $given := .Values.groups }}
{{- $group := dict "remoteHosts" "*" "allowDynamicSource" true "allowAnonymousSender" true "managementScope" "none" }}
{{- range $key, $value := $given }}{{ $_ := set $group $key $value }}{{ end }}
{{- $_ := set $groups $name $group }}
{{- end }}
vhost {
    hostname: clients
    allowUnknownUser: {{ hasKey $groups "$default" }}
    groups: {{ include "qdrouter.attribute" $groups }}
}
{{- else if not (include "qdrouter.restricted" .) }}
{{- include "qdrouter.vhost" (list "clients" "*" "none" (not (include "qdrouter.login" .))) }}
{{- end }}
{{- include "qdrouter.vhost" (list "operators" "127.0.0.1" "network" true) }}
{{- end }}

{{- /* Refuses values with which clients would get other access than intended. */}}
{{- define "qdrouter.validateAccess" -}}
{{- $extra := include "qdrouter.extraPolicy" . | fromJson }}
{{- $console := .Values.console | default dict }}
{{- if and .Values.config (or .Values.groups .Values.tokenIssuer $console.enabled) }}
{{- fail "config replaces the whole configuration, so groups, tokenIssuer and console cannot apply: use extraConfig instead" }}
{{- end }}
{{- if and (has "$default" $extra.vhosts) (not $extra.selects) }}
{{- fail "the vhost $default in extraConfig would restrict no client, because the listeners use the vhost 'clients': move its groups to the value groups" }}
{{- end }}
{{- if has "operators" $extra.vhosts }}
{{- fail "extraConfig cannot define the vhost 'operators', which belongs to the management port: choose another hostname" }}
{{- end }}
{{- if and .Values.groups (has "clients" $extra.vhosts) }}
{{- fail "groups and extraConfig both define the vhost 'clients': keep one of them" }}
{{- end }}
{{- if and $extra.policy (regexMatch `(?i)enable-?vhost-?policy\s*:\s*(no|false|off|0)\b` (toString $extra.policy)) }}
{{- fail "the policy section in extraConfig cannot turn enableVhostPolicy off, or no vhost would restrict the clients" }}
{{- end }}
{{- range $name, $group := .Values.groups }}
{{- if and (ne $name "$default") (not (include "qdrouter.login" $)) }}
{{- fail (printf "groups.%s needs users.secretName or tokenIssuer: without a login, use the group $default" $name) }}
{{- end }}
{{- end }}
{{- if and .Values.saslMechanisms (not (include "qdrouter.login" .)) }}
{{- fail "saslMechanisms needs users.secretName or tokenIssuer" }}
{{- end }}
{{- if and .Values.tls.protocols (not .Values.tls.secretName) }}
{{- fail "tls.protocols needs tls.secretName" }}
{{- end }}
{{- if and $console.expose (not (and $console.enabled (or .Values.tls.secretName (has "PLAIN" (splitList " " (.Values.saslMechanisms | default "")))) (include "qdrouter.login" .) (include "qdrouter.restricted" .))) }}
{{- fail "console.expose needs console.enabled, tls.secretName (or PLAIN in saslMechanisms, behind a TLS proxy), a login (users.secretName or tokenIssuer), and groups, one of them with a managementScope" }}
{{- end }}
{{- range .Values.extraPorts }}
{{- if and $console.enabled (eq (int .port) 5674) }}
{{- fail "extraPorts cannot have port 5674, which console.enabled uses" }}
{{- end }}
{{- end }}
{{- end }}

{{- /* The routers as the hubs of a fleet. "helm upgrade --reuse-values" leaves these values unset. */}}

{{- /* The name of the Secret with the hubs' key, or nothing if the routers are not hubs. */}}
{{- define "qdrouter.hubsKey" -}}
{{ (.Values.roster | default dict).secretName | default "" }}
{{- end }}

{{- /* Not empty if the routers log in to each other with the network's certificate. Hubs can use their key instead. */}}
{{- define "qdrouter.networkCertificate" -}}
{{- if and (include "qdrouter.networked" .) (or .Values.network.secretName (not (include "qdrouter.hubsKey" .))) }}yes{{ end }}
{{- end }}

{{- /* Refuses values with which the hubs would not start, or that would have no effect. */}}
{{- define "qdrouter.validateRoster" -}}
{{- $extra := regexReplaceAll "#.*" (.Values.extraConfig | default "") "" }}
{{- $service := (.Values.roster | default dict).service | default dict }}
{{- if include "qdrouter.hubsKey" . }}
{{- if .Values.config }}
{{- fail "config replaces the whole configuration, so roster cannot apply: use extraConfig instead" }}
{{- end }}
{{- if not .Values.queues.persistent }}
{{- fail "roster.secretName needs queues.persistent, because a hub stores the shared file and the sites' messages" }}
{{- end }}
{{- if and (not .Values.network.secretName) (or .Values.network.managers (regexMatch `network-tls|/etc/qdrouter/network/` $extra)) }}
{{- fail "hubs log in to each other with their key, so network.managers, and the network's certificate in extraConfig, need network.secretName" }}
{{- end }}
{{- if regexMatch `(?m)^\s*roster\s*\{` $extra }}
{{- fail "roster.secretName and extraConfig both define the roster section: remove it from extraConfig" }}
{{- end }}
{{- range .Values.extraPorts }}
{{- if or (eq (int .port) 5702) (eq .name "sites") }}
{{- fail "extraPorts cannot have port 5702 or the name sites, which roster.secretName uses" }}
{{- end }}
{{- end }}
{{- else if or .Values.networkPolicy.sites $service.annotations (ne ($service.type | default "ClusterIP") "ClusterIP") }}
{{- fail "roster.service and networkPolicy.sites need roster.secretName" }}
{{- end }}
{{- end }}

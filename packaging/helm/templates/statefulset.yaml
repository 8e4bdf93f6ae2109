{{- $certificate := include "qdrouter.networkCertificate" . -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "qdrouter.name" . | quote }}
  labels: {{ include "qdrouter.labels" . }}
spec:
  replicas: {{ int .Values.replicas }}
  serviceName: {{ printf "%s-peers" (include "qdrouter.name" .) | quote }}
  podManagementPolicy: Parallel  # no cluster member is ready before the others have started
  minReadySeconds: 10  # for the other routers to reconnect, before an update stops the next
  selector:
    matchLabels: {{ include "qdrouter.labels" . }}
  template:
    metadata:
      labels: {{ include "qdrouter.value" (merge (include "qdrouter.labels" . | fromYaml) (.Values.podLabels | default dict)) }}
      annotations:
        checksum/config: {{ include "qdrouter.config" (list . 0) | sha256sum | quote }}
        {{- with (.Values.sharedConfiguration | default dict).text }}
        checksum/shared: {{ sha256sum . | quote }}
        {{- end }}
        {{- range $key, $value := merge (deepCopy .Values.podAnnotations) (dict "prometheus.io/scrape" "true" "prometheus.io/port" "8080") }}
        {{ quote $key }}: {{ include "qdrouter.value" $value }}
        {{- end }}
    spec:
      automountServiceAccountToken: false
      {{- with include "qdrouter.serviceAccount" . }}
      serviceAccountName: {{ quote . }}
      {{- end }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ quote . }}
      {{- end }}
      {{- with .Values.topologySpreadConstraints }}
      topologySpreadConstraints:
        {{- range . }}
        - {{ include "qdrouter.value" (set (deepCopy .) "labelSelector" (.labelSelector | default (dict "matchLabels" (include "qdrouter.labels" $ | fromYaml)))) }}
        {{- end }}
      {{- end }}
      enableServiceLinks: false
      terminationGracePeriodSeconds: {{ add .Values.drainTimeoutSeconds 15 }}
      imagePullSecrets: {{ include "qdrouter.value" .Values.imagePullSecrets }}
      nodeSelector: {{ include "qdrouter.value" .Values.nodeSelector }}
      tolerations: {{ include "qdrouter.value" .Values.tolerations }}
      {{- with .Values.affinity }}
      affinity: {{ include "qdrouter.value" . }}
      {{- else }}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {{ include "qdrouter.labels" . }}
      {{- end }}
      securityContext: {{ include "qdrouter.podSecurityContext" . }}
      containers:
        - name: qdrouterd
          image: {{ .Values.image | quote }}
          command: [/qdrouterd, --expand-env, -c, "/etc/qpid-dispatch/$(POD_NAME).conf"]
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: STATE_DIRECTORY
              value: {{ if .Values.queues.persistent }}/var/lib/qdrouterd{{ else }}/var/lib/qdrouter-state{{ end }}
            {{- if not .Values.queues.persistent }}
            - name: QDROUTER_STATE_LASTS  # the router refuses a durable queue without a dataDir
              value: "no"
            {{- end }}
            {{- range .Values.env }}
            - {{ include "qdrouter.value" . }}
            {{- end }}
          ports:
            {{- range include "qdrouter.clientPorts" . | fromYamlArray }}
            - {name: {{ .name | quote }}, containerPort: {{ int .port }}}
            {{- end }}
            {{- if include "qdrouter.hubsKey" . }}
            - {name: sites, containerPort: 5702}
            {{- end }}
            - {name: monitor, containerPort: 8080}
          startupProbe:  # a broker loads its queues before the listeners open
            httpGet: {path: /healthz, port: monitor}
            periodSeconds: 2
            failureThreshold: 300
            timeoutSeconds: 6
          livenessProbe:
            httpGet: {path: /healthz, port: monitor}
            timeoutSeconds: 6
          readinessProbe:
            httpGet: {path: /readyz, port: monitor}
            periodSeconds: 3
            timeoutSeconds: 6
          {{- if semverCompare ">=1.30-0" .Capabilities.KubeVersion.Version }}
          lifecycle:
            preStop:  # the Service stops sending new clients before the listeners close
              sleep: {seconds: 3}
          {{- end }}
          resources: {{ include "qdrouter.value" .Values.resources }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: config, mountPath: /etc/qpid-dispatch, readOnly: true}
            {{- if include "qdrouter.sharedConfigMap" . }}
            - {name: shared-configuration, mountPath: /etc/qdrouter/shared, readOnly: true}
            {{- end }}
            {{- if include "qdrouter.hubsKey" . }}
            - {name: roster, mountPath: /etc/qdrouter/roster, readOnly: true}
            {{- end }}
            {{- if $certificate }}
            - {name: network, mountPath: /etc/qdrouter/network, readOnly: true}
            {{- end }}
            {{- if .Values.tls.secretName }}
            - {name: tls, mountPath: /etc/qdrouter/tls, readOnly: true}
            {{- end }}
            {{- if .Values.users.secretName }}
            - {name: users, mountPath: /etc/qdrouter/users, readOnly: true}
            {{- end }}
            {{- if .Values.queues.persistent }}
            - {name: data, mountPath: /var/lib/qdrouterd}
            {{- else }}
            - {name: router-state, mountPath: /var/lib/qdrouter-state}
            {{- end }}
            {{- range .Values.extraVolumeMounts }}
            - {{ include "qdrouter.value" . }}
            {{- end }}
      volumes:  # mode 288 is 0440
        - name: config
          configMap: {name: {{ include "qdrouter.name" . | quote }}}
        {{- with include "qdrouter.sharedConfigMap" . }}
        - name: shared-configuration
          configMap: {name: {{ quote . }}}
        {{- end }}
        {{- if not .Values.queues.persistent }}
        - name: router-state
          emptyDir: {}
        {{- end }}
        {{- with include "qdrouter.hubsKey" . }}
        - name: roster
          secret: {secretName: {{ quote . }}, defaultMode: 288}
        {{- end }}
        {{- if $certificate }}
        - name: network
          secret: {secretName: {{ .Values.network.secretName | default (printf "%s-network" (include "qdrouter.name" .)) | quote }}, defaultMode: 288}
        {{- end }}
        {{- with .Values.tls.secretName }}
        - name: tls
          secret: {secretName: {{ quote . }}, defaultMode: 288}
        {{- end }}
        {{- with .Values.users.secretName }}
        - name: users
          secret: {secretName: {{ quote . }}, defaultMode: 288}
        {{- end }}
        {{- range .Values.extraVolumes }}
        - {{ include "qdrouter.value" . }}
        {{- end }}
  {{- if .Values.queues.persistent }}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.queues.storageClassName }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: {storage: {{ .Values.queues.size | quote }}}
  {{- end }}

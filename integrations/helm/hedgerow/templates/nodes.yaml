{{- if or (lt (int .Values.seeds) 1) (lt (int .Values.replicas) (int .Values.seeds)) }}
{{- fail "seeds must be from 1 to replicas" }}
{{- end }}
{{- $secrets := omit (include "hedgerow.secrets" . | fromJson) "mounted" }}
{{- $authority := $secrets.authority }}
{{- if and $authority (lt (int .Values.seeds) 2) }}
{{- fail "TLS needs at least 2 seeds, since a single seed that lost its volume would found a second cluster: raise seeds, or set tls.mode to off" }}
{{- end }}
{{- if gt (len .Values.tls.hosts) 10 }}
{{- fail "tls.hosts takes at most 10 names" }}
{{- end }}
{{- if ne (empty .Values.pair.address) (empty .Values.pair.interface) }}
{{- fail "a pair needs both pair.address and pair.interface" }}
{{- end }}
{{- if and .Values.pair.address (not $authority) }}
{{- fail "a pair needs TLS, since its RPC port is open on the workers' network" }}
{{- end }}
{{- $image := printf "%s:%v" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion) }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}
  labels: {{- include "hedgerow.labels" . | nindent 4 }}
data:
  {{- range until (int .Values.replicas) }}
  {{ $.Release.Name }}-{{ . }}.toml: |
    {{- include "hedgerow.config" (list $ . false $secrets) | nindent 4 }}
  {{- end }}
  {{- range until (empty .Values.pair.address | ternary 0 2) }}
  {{ $.Release.Name }}-proxy-{{ . }}.toml: |
    {{- include "hedgerow.config" (list $ . true $secrets) | nindent 4 }}
  {{- end }}
{{- range $isProxy := empty .Values.pair.address | ternary (list false) (list false true) }}
{{- with $ }}
{{- $set := $isProxy | ternary (print .Release.Name "-proxy") .Release.Name }}
{{- $labels := include ($isProxy | ternary "hedgerow.proxyLabels" "hedgerow.labels") . }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $set }}
  labels: {{- $labels | nindent 4 }}
spec:
  serviceName: {{ $set }}-rpc
  replicas: {{ $isProxy | ternary 2 .Values.replicas }}
  # The seeds wait for each other.
  podManagementPolicy: Parallel
  # The next node may restart only when the cluster is healthy again, which no probe tells.
  updateStrategy: {type: OnDelete}
  selector:
    matchLabels: {{- $labels | nindent 6 }}
  template:
    metadata:
      labels: {{- $labels | nindent 8 }}
    spec:
      automountServiceAccountToken: false
      # The Services' variables would begin with HEDGEROW_, like the program's own.
      enableServiceLinks: false
      imagePullSecrets: {{ toJson .Values.image.pullSecrets }}
      {{- if $isProxy }}
      hostNetwork: true
      dnsPolicy: ClusterFirstWithHostNet
      nodeSelector: {{ .Values.pair.nodeSelector | default .Values.nodeSelector | toJson }}
      {{- else }}
      nodeSelector: {{ toJson .Values.nodeSelector }}
      {{- end }}
      tolerations: {{ toJson .Values.tolerations }}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {{- $labels | nindent 18 }}
      securityContext:
        {{- if $isProxy }}
        # Kubernetes gives added capabilities only to root.
        runAsUser: 0
        {{- else }}
        runAsUser: 7100
        runAsNonRoot: true
        {{- end }}
        runAsGroup: 7100
        fsGroup: 7100
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      {{- if $authority }}
      initContainers:
        # No pod creates an authority. `reissue` refuses one that is not that of the node's last certificate.
        - name: certificate
          image: {{ quote $image }}
          command: [sh, -euc]
          args:
            - |
              key=/secrets/authority/authority.pem
              hedgerow cluster reissue --config "/etc/hedgerow/$POD_NAME.toml" --authority $key
              # The first node stores the key in the metadata, after which the nodes renew their own certificates.
              # It gets a link, since a discarded volume must not show the key.
              if [ "$POD_NAME" = {{ .Release.Name }}-0 ]; then
                ln -sf $key /var/lib/hedgerow/tls/authority.pem
              fi
          env:
            - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
          resources: {{ toJson .Values.resources }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            {{- include "hedgerow.mounts" $secrets | trim | nindent 12 }}
      {{- end }}
      containers:
        - name: node
          image: {{ quote $image }}
          command: [hedgerow]
          args: [node, --config, /etc/hedgerow/$(POD_NAME).toml]
          env:
            - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: HEDGEROW_CONNECT, value: "127.0.0.1:7100"}
            {{- if $authority }}
            - {name: HEDGEROW_CREDENTIAL, value: /var/lib/hedgerow/tls/node.pem}
            {{- end }}
          ports:
            - {name: rpc, containerPort: 7100}
            - {name: api, containerPort: 7480}
            {{- if or $isProxy (not .Values.pair.address) }}
            {{- range $gateway, $port := include "hedgerow.gateways" . | fromYaml }}
            - {name: {{ $gateway }}, containerPort: {{ $port }}}
            {{- end }}
            {{- end }}
          # The port is open before the node has joined, and the disruption budget counts ready pods.
          # The standby of a pair fails a plain /readyz, which would stop every rollout.
          readinessProbe:
            httpGet:
              path: /readyz?standby=ok
              port: api
              scheme: {{ or .Values.api.certificateSecret $authority | empty | ternary "HTTP" "HTTPS" }}
            timeoutSeconds: 5
          resources: {{ toJson .Values.resources }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]{{ if $isProxy }}, add: [NET_ADMIN, NET_RAW]{{ end }}}
          volumeMounts:
            {{- include "hedgerow.mounts" $secrets | trim | nindent 12 }}
      volumes:
        - {name: config, configMap: {name: {{ .Release.Name }}}}
        {{- range $name, $secret := $secrets }}
        {{- if $secret }}
        - {name: {{ $name }}, secret: {secretName: {{ quote $secret }}, defaultMode: 0440}}
        {{- end }}
        {{- end }}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.pool.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: {storage: {{ include "hedgerow.size" (list "pool.size" ($isProxy | ternary "4Gi" .Values.pool.size)) }}}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $set }}
  labels: {{- $labels | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- $labels | nindent 6 }}
{{- end }}
{{- end }}

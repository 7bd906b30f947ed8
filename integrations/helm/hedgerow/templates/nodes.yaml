{{- if or (lt (int .Values.seeds) 1) (lt (int .Values.replicas) (int .Values.seeds)) }}
{{- fail "seeds must be from 1 to replicas" }}
{{- end }}
{{- $secrets := dict "api" .Values.api.certificateSecret "keys" .Values.keySecret }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}
  labels: {{- include "hedgerow.labels" . | nindent 4 }}
data:
  {{- range until (int .Values.replicas) }}
  {{ $.Release.Name }}-{{ . }}.toml: |
    {{- include "hedgerow.config" (list $ .) | nindent 4 }}
  {{- end }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ .Release.Name }}
  labels: {{- include "hedgerow.labels" . | nindent 4 }}
spec:
  serviceName: {{ .Release.Name }}-rpc
  replicas: {{ .Values.replicas }}
  # The seeds wait for each other.
  podManagementPolicy: Parallel
  # The next node may restart only when the cluster is healthy again, which no probe tells.
  updateStrategy: {type: OnDelete}
  selector:
    matchLabels: {{- include "hedgerow.labels" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "hedgerow.labels" . | nindent 8 }}
    spec:
      automountServiceAccountToken: false
      # The Services' variables would begin with HEDGEROW_, like the program's own.
      enableServiceLinks: false
      imagePullSecrets: {{ toJson .Values.image.pullSecrets }}
      nodeSelector: {{ toJson .Values.nodeSelector }}
      tolerations: {{ toJson .Values.tolerations }}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {{- include "hedgerow.labels" . | nindent 18 }}
      securityContext:
        runAsUser: 7100
        runAsGroup: 7100
        runAsNonRoot: true
        fsGroup: 7100
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: node
          image: {{ printf "%s:%v" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion) | quote }}
          command: [hedgerow]
          args: [node, --config, /etc/hedgerow/$(POD_NAME).toml]
          env:
            - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: HEDGEROW_CONNECT, value: "127.0.0.1:7100"}
          ports:
            - {name: rpc, containerPort: 7100}
            - {name: api, containerPort: 7480}
            - {name: iscsi, containerPort: 3260}
            - {name: nfs, containerPort: 2049}
            {{- if .Values.nvme }}
            - {name: nvme, containerPort: 4420}
            {{- end }}
          # The port is open before the node has joined, and the disruption budget counts ready pods.
          readinessProbe:
            httpGet:
              path: /readyz
              port: api
              scheme: {{ empty .Values.api.certificateSecret | ternary "HTTP" "HTTPS" }}
            timeoutSeconds: 5
          resources: {{ toJson .Values.resources }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/hedgerow}
            - {name: config, mountPath: /etc/hedgerow, readOnly: true}
            {{- range $name, $secret := $secrets }}
            {{- if $secret }}
            - {name: {{ $name }}, mountPath: /secrets/{{ $name }}, readOnly: true}
            {{- end }}
            {{- end }}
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
          requests: {storage: {{ quote .Values.pool.size }}}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ .Release.Name }}
  labels: {{- include "hedgerow.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "hedgerow.labels" . | nindent 6 }}

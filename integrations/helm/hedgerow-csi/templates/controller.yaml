{{- /* A token among the values would be stored in the release, where `helm get values` shows it. */}}
{{- if .Values.api.token }}
{{- fail "api.token is not a value: put the token into the Secret that api.secret names" }}
{{- end }}
{{- if not (regexMatch "^[a-z0-9.-]{1,253}$" (.Values.api.secret | default "" | toString)) }}
{{- fail "api.secret must be the name of a Secret, not its contents" }}
{{- end }}
{{- $sidecars := dict "provisioner" (list "--default-fstype=ext4") "attacher" list }}
{{- $_ := set $sidecars "resizer" (list "--handle-volume-inuse-error=false") }}
{{- if .Values.snapshots.enabled }}
{{- $_ := set $sidecars "snapshotter" list }}
{{- if .Values.snapshots.groups }}
{{- $_ := set $sidecars "snapshotter" (list "--feature-gates=CSIVolumeGroupSnapshot=true") }}
{{- end }}
{{- else if .Values.snapshots.groups }}
{{- fail "snapshots.groups needs snapshots.enabled" }}
{{- end }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ .Release.Name }}-controller
  labels: {{- include "hedgerow-csi.labels" . | nindent 4 }}
spec:
  replicas: {{ .Values.controller.replicas }}
  selector:
    matchLabels:
      {{- include "hedgerow-csi.labels" . | nindent 6 }}
      app.kubernetes.io/component: controller
  template:
    metadata:
      labels:
        {{- include "hedgerow-csi.labels" . | nindent 8 }}
        app.kubernetes.io/component: controller
    spec:
      serviceAccountName: {{ .Release.Name }}-controller
      priorityClassName: system-cluster-critical
      imagePullSecrets: {{ toJson .Values.image.pullSecrets }}
      nodeSelector: {{ toJson .Values.controller.nodeSelector }}
      tolerations: {{ toJson .Values.controller.tolerations }}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              {{- include "hedgerow-csi.labels" . | nindent 14 }}
              app.kubernetes.io/component: controller
      # One user for all containers, since only its owner can use the socket.
      securityContext:
        runAsUser: 7100
        runAsGroup: 7100
        runAsNonRoot: true
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: driver
          image: {{ include "hedgerow-csi.image" . }}
          command: [hedgerow-csi]
          args:
            - --controller
            - --endpoint=/csi/csi.sock
            - {{ print "--api=" (join "," .Values.api.urls | required "set api.urls") | quote }}
            - {{ print "--prefix=" .Values.prefix | quote }}
            - --token-file=/secret/token
            {{- if .Values.api.ownAuthority }}
            - --ca-file=/secret/ca.pem
            {{- end }}
            {{- with .Values.allowIp }}
            - {{ print "--allow-ip=" (join "," .) | quote }}
            {{- end }}
            {{- with .Values.virtualAddresses }}
            - {{ print "--virtual-address=" (join "," .) | quote }}
            {{- end }}
            {{- with .Values.nvmeSecret }}
            - --nvme-secret-file=/nvme/secret
            {{- end }}
            {{- if .Values.dataCentres }}
            - --topology
            {{- end }}
          resources: {{ toJson .Values.controller.resources }}
          securityContext: {{- include "hedgerow-csi.unprivileged" . | nindent 12 }}
          volumeMounts:
            - {name: socket, mountPath: /csi}
            - {name: secret, mountPath: /secret, readOnly: true}
            {{- with .Values.nvmeSecret }}
            - {name: nvme, mountPath: /nvme, readOnly: true}
            {{- end }}
        {{- range $name, $arguments := $sidecars }}
        - name: {{ $name }}
          image: {{ get $.Values.sidecars $name | quote }}
          args: {{ concat (list "--csi-address=/csi/csi.sock" "--leader-election" "--timeout=120s") $arguments | toJson }}
          resources: {{ toJson $.Values.controller.resources }}
          securityContext: {{- include "hedgerow-csi.unprivileged" $ | nindent 12 }}
          volumeMounts:
            - {name: socket, mountPath: /csi}
        {{- end }}
      volumes:
        - {name: socket, emptyDir: {}}
        - {name: secret, secret: {secretName: {{ .Values.api.secret | quote }}}}
        {{- with .Values.nvmeSecret }}
        - {name: nvme, secret: {secretName: {{ quote . }}}}
        {{- end }}

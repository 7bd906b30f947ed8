{{- $kubelet := .Values.node.kubeletDirectory }}
{{- $sockets := print $kubelet "/plugins/csi.hedgerow.io" }}
{{- /* A pod cannot read its node's labels, so each data centre has a DaemonSet. */}}
{{- range $dataCentre, $labels := .Values.dataCentres | default (dict "" dict) }}
{{- if and (gt (len ($.Values.dataCentres | default dict)) 1) (empty $labels) }}
{{- fail (printf "dataCentres.%s needs labels: without any it selects the workers of every data centre" $dataCentre) }}
{{- end }}
{{- $component := print "node-" (regexReplaceAll "[^a-z0-9]+" (lower $dataCentre) "-") | trimSuffix "-" }}
---
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: {{ $.Release.Name }}-{{ $component }}
  labels: {{- include "hedgerow-csi.labels" $ | nindent 4 }}
spec:
  selector:
    matchLabels:
      {{- include "hedgerow-csi.labels" $ | nindent 6 }}
      app.kubernetes.io/component: {{ $component }}
  template:
    metadata:
      labels:
        {{- include "hedgerow-csi.labels" $ | nindent 8 }}
        app.kubernetes.io/component: {{ $component }}
    spec:
      # NFS mounts and NVMe controllers must outlive the pod's network, and nsenter needs the host's process 1.
      hostNetwork: true
      hostPID: true
      dnsPolicy: ClusterFirstWithHostNet
      automountServiceAccountToken: false
      priorityClassName: system-node-critical
      imagePullSecrets: {{ toJson $.Values.image.pullSecrets }}
      nodeSelector: {{ merge (dict "kubernetes.io/os" "linux") $labels $.Values.node.nodeSelector | toJson }}
      tolerations: {{ toJson $.Values.node.tolerations }}
      securityContext: {runAsUser: 0, runAsGroup: 0}
      containers:
        - name: driver
          image: {{ include "hedgerow-csi.image" $ }}
          command: [hedgerow-csi]
          args:
            - --endpoint=/csi/csi.sock
            - --node=$(NODE_NAME)
            - {{ print "--iscsiadm=" $.Values.node.iscsiadm | quote }}
            - {{ print "--multipath-prefix=" ($.Values.node.multipathPrefix | default "") | quote }}
            {{- with $.Values.node.modprobe }}
            - {{ print "--modprobe=" . | quote }}
            {{- end }}
            {{- with $.Values.nvmeSecret }}
            - --nvme-secret-file=/nvme/secret
            {{- end }}
            {{- with $dataCentre }}
            - {{ print "--data-centre=" . | quote }}
            {{- end }}
          env:
            - {name: NODE_NAME, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
          resources: {{ toJson $.Values.node.resources }}
          securityContext: {privileged: true}
          volumeMounts:
            - {name: socket, mountPath: /csi}
            - {name: kubelet, mountPath: {{ quote $kubelet }}, mountPropagation: Bidirectional}
            - {name: devices, mountPath: /dev}
            {{- with $.Values.nvmeSecret }}
            - {name: nvme, mountPath: /nvme, readOnly: true}
            {{- end }}
        - name: registrar
          image: {{ $.Values.sidecars.registrar | quote }}
          args:
            - --csi-address=/csi/csi.sock
            - {{ print "--kubelet-registration-path=" $sockets "/csi.sock" | quote }}
          resources: {{ toJson $.Values.node.resources }}
          # Under SELinux only a privileged container reaches the socket of a privileged one.
          securityContext: {privileged: true}
          volumeMounts:
            - {name: socket, mountPath: /csi}
            - {name: registry, mountPath: /registration}
      volumes:
        - {name: socket, hostPath: {path: {{ quote $sockets }}, type: DirectoryOrCreate}}
        - {name: registry, hostPath: {path: {{ print $kubelet "/plugins_registry" | quote }}, type: Directory}}
        - {name: kubelet, hostPath: {path: {{ quote $kubelet }}, type: Directory}}
        - {name: devices, hostPath: {path: /dev, type: Directory}}
        {{- with $.Values.nvmeSecret }}
        - {name: nvme, secret: {secretName: {{ quote . }}}}
        {{- end }}
{{- end }}

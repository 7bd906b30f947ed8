apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-rpc
  labels: {{- include "hedgerow.labels" . | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "hedgerow.labels" . | nindent 4 }}
  ports: [{name: rpc, port: 7100}]
---
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-api
  labels: {{- include "hedgerow.labels" . | nindent 4 }}
spec:
  selector: {{- include "hedgerow.labels" . | nindent 4 }}
  ports: [{name: api, port: 7480}]
{{- range until (int .Values.replicas) }}
---
# A host's kernel reconnects to the same address, so each pod needs one that outlives it.
apiVersion: v1
kind: Service
metadata:
  name: {{ $.Release.Name }}-{{ . }}
  labels: {{- include "hedgerow.labels" $ | nindent 4 }}
spec:
  # No pod is ready while the metadata has no quorum, and hosts should wait rather than be refused.
  publishNotReadyAddresses: true
  selector:
    statefulset.kubernetes.io/pod-name: {{ $.Release.Name }}-{{ . }}
  ports:
    - {name: iscsi, port: 3260}
    - {name: nfs, port: 2049}
    {{- if $.Values.nvme }}
    - {name: nvme, port: 4420}
    {{- end }}
{{- end }}
{{- if .Values.networkPolicy }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ .Release.Name }}
  labels: {{- include "hedgerow.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "hedgerow.labels" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: 7480}, {port: 3260}, {port: 2049}]
    {{- if .Values.nvme }}
    - ports: [{port: 4420}]
    {{- end }}
    - ports: [{port: 7100}]
      from:
        - podSelector:
            matchLabels: {{- include "hedgerow.labels" . | nindent 14 }}
{{- end }}

{{- define "hedgerow.labels" -}}
app.kubernetes.io/name: {{ .Chart.Name }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{/* The configuration of one node. Takes the root context and the pod's number. */}}
{{- define "hedgerow.config" }}
{{- $number := index . 1 }}
{{- with index . 0 }}
{{- $name := .Release.Name }}
{{- $domain := printf "%s.svc.%s" .Release.Namespace .Values.clusterDomain }}
{{- $seeds := list }}
{{- range until (int .Values.seeds) }}
{{- $seeds = append $seeds (printf "%s-%d.%s-rpc.%s:7100" $name . $name $domain) }}
{{- end }}
{{- $location := dict }}
{{- if lt $number (len .Values.locations) }}
{{- $location = index .Values.locations $number }}
{{- end -}}
name = "{{ $name }}-{{ $number }}"
data_directory = "/var/lib/hedgerow"
listen = "0.0.0.0:7100"
advertise = "{{ $name }}-{{ $number }}.{{ $name }}-rpc.{{ $domain }}:7100"
seeds = {{ toJson $seeds }}
memory = {{ quote .Values.memory }}

[location]
data_centre = {{ $location.dataCentre | default "dc-1" | quote }}
rack = {{ $location.rack | default (print "rack-" $number) | quote }}

[[pool]]
directory = "pool-0"
residence = {{ quote .Values.pool.residence }}
capacity = {{ quote .Values.pool.capacity }}

[iscsi]
listen = "0.0.0.0:3260"
advertise = "{{ $name }}-{{ $number }}.{{ $domain }}:3260"
{{- if .Values.nvme }}

[nvme]
listen = "0.0.0.0:4420"
advertise = "{{ $name }}-{{ $number }}.{{ $domain }}:4420"
{{- end }}

[nfs]
listen = "0.0.0.0:2049"
advertise = "{{ $name }}-{{ $number }}.{{ $domain }}:2049"
portmapper = "off"

[api]
listen = "0.0.0.0:7480"
{{- if .Values.api.certificateSecret }}
certificate = "/secrets/api/tls.crt"
key = "/secrets/api/tls.key"
{{- end }}
{{- if .Values.keySecret }}

[kms]
file = "/secrets/keys/master.keys"
{{- end }}
{{- end }}
{{- end }}

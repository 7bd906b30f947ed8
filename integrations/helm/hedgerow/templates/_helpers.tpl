{{- define "hedgerow.labels" -}}
app.kubernetes.io/name: {{ .Chart.Name }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{/* The pair's pods, which the Services, the policy and the budget of the others must not select. */}}
{{- define "hedgerow.proxyLabels" -}}
app.kubernetes.io/name: {{ .Chart.Name }}-proxy
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{/* Quotes a size. Takes the value's name and the value. A bare number is bytes, so a small one is a slip. */}}
{{- define "hedgerow.size" -}}
{{- $value := index . 1 }}
{{- /* `quote` alone would write a large number with an exponent. */}}
{{- $text := kindIs "string" $value | ternary $value (toJson $value) }}
{{- if regexMatch "^([0-9]{0,6}([.][0-9]*)?|null)$" (trim $text) }}
{{- fail (printf "%s needs a unit, as in 10Gi, and is %q" (first .) $text) }}
{{- end }}
{{- quote $text }}
{{- end }}

{{/* The gateways and their ports. */}}
{{- define "hedgerow.gateways" -}}
iscsi: 3260
nfs: 2049
{{- if .Values.nvme }}
nvme: 4420
{{- end }}
{{- end }}

{{/* The configuration of one node. Takes the root context, the pod's number, whether the pod is in the pair, and the result of hedgerow.secrets. */}}
{{- define "hedgerow.config" }}
{{- $number := index . 1 }}
{{- $isProxy := index . 2 }}
{{- $secrets := index . 3 }}
{{- with index . 0 }}
{{- $name := .Release.Name }}
{{- $set := $isProxy | ternary (print $name "-proxy") $name }}
{{- $pod := printf "%s-%d" $set $number }}
{{- $domain := printf "%s.svc.%s" .Release.Namespace .Values.clusterDomain }}
{{- $seeds := list }}
{{- range until (int .Values.seeds) }}
{{- $seeds = append $seeds (printf "%s-%d.%s-rpc.%s:7100" $name . $name $domain) }}
{{- end }}
{{- $location := dict }}
{{- if lt $number (len .Values.locations) }}
{{- $location = index .Values.locations $number }}
{{- end -}}
name = "{{ $pod }}"
data_directory = "/var/lib/hedgerow"
listen = "0.0.0.0:7100"
advertise = "{{ $pod }}.{{ $set }}-rpc.{{ $domain }}:7100"
seeds = {{ toJson $seeds }}
{{- if $isProxy }}
roles = ["proxy"]
{{- end }}
memory = {{ include "hedgerow.size" (list "memory" .Values.memory) }}

[location]
data_centre = {{ $location.dataCentre | default "dc-1" | quote }}
rack = {{ $location.rack | default (print "rack-" $number) | quote }}

[[pool]]
directory = "pool-0"
residence = {{ quote .Values.pool.residence }}
capacity = {{ include "hedgerow.size" (list "pool.capacity" ($isProxy | ternary "2GiB" .Values.pool.capacity)) }}
{{- if $isProxy }}

[pair]
name = "front"
address = {{ quote .Values.pair.address }}
interface = {{ quote .Values.pair.interface }}
{{- end }}
{{- if or $isProxy (not .Values.pair.address) }}
{{- range $gateway, $port := include "hedgerow.gateways" . | fromYaml }}

[{{ $gateway }}]
listen = "0.0.0.0:{{ $port }}"
{{- if not $isProxy }}
advertise = "{{ $pod }}.{{ $domain }}:{{ $port }}"
{{- end }}
{{- if eq $gateway "nfs" }}
portmapper = "off"
{{- end }}
{{- end }}
{{- end }}

[tls]
{{- if $secrets.authority }}
{{- $api := printf "%s-api.%s.svc" $name .Release.Namespace }}
mode = "required"
hosts = {{ concat (list $api (printf "%s-api.%s" $name $domain)) .Values.tls.hosts | toJson }}
{{- else }}
mode = "off"
{{- end }}

[api]
listen = "0.0.0.0:7480"
{{- if .Values.api.certificateSecret }}
certificate = "/secrets/api/tls.crt"
key = "/secrets/api/tls.key"
{{- end }}
{{- if $secrets.keys }}

[kms]
file = "/secrets/keys/master.keys"
{{- end }}
{{- end }}
{{- end }}

{{/* What a node's configuration refers to. Takes the names of the Secrets, by volume. */}}
{{- define "hedgerow.mounts" }}
- {name: data, mountPath: /var/lib/hedgerow}
- {name: config, mountPath: /etc/hedgerow, readOnly: true}
{{- range $name, $secret := . }}
{{- if $secret }}
- {name: {{ $name }}, mountPath: /secrets/{{ $name }}, readOnly: true}
{{- end }}
{{- end }}
{{- end }}

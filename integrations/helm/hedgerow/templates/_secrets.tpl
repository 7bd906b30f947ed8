{{/*
The names of the Secrets that the pods mount, by volume, as JSON. TLS is on if `authority` has one.
A value comes first, then what the release's pods mount now, and then a Secret of the chart's own.
*/}}
{{- define "hedgerow.secrets" }}
{{- /* A key in place of a Secret's name would be stored in the release and shown in the pods. */}}
{{- range $key, $name := dict "tls.authoritySecret" .Values.tls.authoritySecret "api.certificateSecret" .Values.api.certificateSecret "keySecret" .Values.keySecret }}
{{- if and $name (not (regexMatch "^[a-z0-9.-]{1,253}$" (toString $name))) }}
{{- fail (print $key " must be the name of a Secret, not its contents") }}
{{- end }}
{{- end }}
{{- /* YAML reads a bare `off` as false, and `--reuse-values` may leave the value out. */}}
{{- $mode := eq (toString .Values.tls.mode) "false" | ternary "off" (.Values.tls.mode | default "" | toString) }}
{{- if not (has $mode (list "" "required" "off")) }}
{{- fail "tls.mode must be \"required\" or \"off\"" }}
{{- end }}
{{- if and (eq $mode "off") .Values.tls.authoritySecret }}
{{- fail "tls.mode is off, but tls.authoritySecret is set: remove one of them" }}
{{- end }}
{{- $running := lookup "apps/v1" "StatefulSet" .Release.Namespace .Release.Name }}
{{- $mounted := dict }}
{{- range dig "spec" "template" "spec" "volumes" list $running }}
{{- $_ := set $mounted .name (dig "secret" "secretName" "" .) }}
{{- end }}
{{- $authority := .Values.tls.authoritySecret | default (get $mounted "authority") }}
{{- if and .Release.IsUpgrade (not $running) (not $authority) (not $mode) }}
{{- fail "the release's StatefulSet cannot be read, so its TLS mode is unknown: set tls.mode to \"required\" or \"off\", or use --dry-run=server" }}
{{- end }}
{{- if eq $mode "off" }}
{{- $authority = "" }}
{{- else if or $mode (not $running) }}
{{- $authority = $authority | default (include "hedgerow.ownAuthority" .) }}
{{- end }}
{{- $keys := .Values.keySecret | default (get $mounted "keys") }}
{{- if eq (toString $authority) (include "hedgerow.ownAuthority" .) }}
{{- $keys = $keys | default (include "hedgerow.ownKeys" .) }}
{{- end }}
{{- dict "authority" $authority "keys" $keys "api" .Values.api.certificateSecret "mounted" $mounted | toJson }}
{{- end }}

{{- define "hedgerow.ownAuthority" }}{{ .Release.Name }}-generated-authority{{ end }}
{{- define "hedgerow.ownKeys" }}{{ .Release.Name }}-generated-keys{{ end }}

{{/* A new authority.pem: a key of ECDSA P-256 in PKCS #8, and its certificate for 30 years. */}}
{{- define "hedgerow.newAuthority" }}
{{- $key := genPrivateKey "ecdsa" }}
{{- $name := print "Hedgerow cluster authority " (sha256sum $key | trunc 8) }}
{{- /* Helm writes the 121 bytes of RFC 5915. This header makes them a PrivateKeyInfo (RFC 5208). */}}
{{- $header := b64dec "MIGTAgEAMBMGByqGSM49AgEGCCqGSM49AwEHBHk=" }}
{{- $der := print $header (regexReplaceAll "-----.*-----|\n" $key "" | b64dec) -}}
-----BEGIN PRIVATE KEY-----
{{ regexReplaceAll ".{64}" (b64enc $der) "${0}\n" }}
-----END PRIVATE KEY-----
{{ (genCAWithKey $name 10950 $key).Cert }}
{{- end }}

{{/* A new master.keys, as `hedgerow kms keygen` writes it. */}}
{{- define "hedgerow.newKeys" }}
{{- $key := randBytes 32 | b64dec }}
{{- printf "v1-%s %x\n" (print "hedgerow master key name\n" $key | sha256sum | trunc 12) $key }}
{{- end }}

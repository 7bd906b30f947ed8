{{- $secrets := include "hedgerow.secrets" . | fromJson }}
{{- $authority := dict "volume" "authority" "name" (include "hedgerow.ownAuthority" .) "file" "authority.pem" "new" "hedgerow.newAuthority" }}
{{- $keys := dict "volume" "keys" "name" (include "hedgerow.ownKeys" .) "file" "master.keys" "new" "hedgerow.newKeys" }}
{{- range list $authority $keys }}
{{- if eq (get $secrets .volume | toString) .name }}
{{- $data := lookup "v1" "Secret" $.Release.Namespace .name | dig "data" .file "" }}
{{- if and (not $data) (eq (get $secrets.mounted .volume) .name) }}
{{- fail (printf "the Secret %s is gone, and the release cannot use new keys: restore it from your copy" .name) }}
{{- end }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ .name }}
  labels: {{- include "hedgerow.labels" $ | nindent 4 }}
  # The volumes outlive `helm uninstall`, and need these keys.
  annotations: {helm.sh/resource-policy: keep}
# A rendering without access to the cluster has new keys, which must never replace these.
immutable: true
data:
  {{ .file }}: {{ $data | default (include .new $ | b64enc) }}
{{- end }}
{{- end }}
